package loop

import (
	"math"
	"os"
	"testing"
	"time"

	"ticketing.example/codec"
)

// With MAX_HOLD=0s the byte K is an unknown op, also before the rest of its frame is there.
func TestNoExtensionsUnlessAllowed(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.MaxHold = 0 })
	p := dial(t, srv)
	p.sendAcquire(1, 0, 30, "k")
	p.wantReply(codec.OpGranted)
	p.send([]byte("K"))
	p.wantErrorAndEOF("bad_op")
	q := dial(t, srv)
	q.send(codec.AppendExtend(codec.AppendAcquire(nil, 1, 0, 30, "other"), 1, 1, "other"))
	q.wantReply(codec.OpGranted)
	q.wantErrorAndEOF("bad_op")
	awaitTrue(t, "both ends are counted", func() bool { return srv.Snapshot(t.Context(), 0).sessionsEndedBy(EndNoExtensions) == 2 })
}

// Every answer to an extension, from the same loop and from another.
func TestExtensions(t *testing.T) {
	t.Parallel()
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv := startServer(t, func(cfg *Config) { cfg.Loops = loops; allowExtensions(cfg) })
		for _, l := range srv.loops {
			key := keysOnLoop(l, 1)[0]
			p, q := dial(t, srv), dial(t, srv)
			token := p.mustAcquire(0, 250, key)
			for _, c := range []struct {
				token   uint64
				seconds uint32
				want    codec.Op
				answer  uint64
			}{
				{token, 3600, codec.OpNotHeld, token}, // longer than MAX_HOLD in all
				{token, math.MaxUint32, codec.OpNotHeld, token},
				{token + 1, 10, codec.OpNotHeld, token + 1},
				{0, 10, codec.OpNotHeld, 0},
				{0, 0, codec.OpExtended, 3600}, // asks for MAX_HOLD
				{token, 3500, codec.OpExtended, token},
				{token, 2, codec.OpExtended, token},
			} {
				begun := time.Now()
				q.sendExtend(c.token, c.seconds, key) // any connection may extend
				if r := q.wantReply(c.want); r.Token != c.answer || string(r.Text) != key {
					t.Errorf("extend token %d by %d s: %c %d %s", c.token, c.seconds, r.Op, r.Token, r.Text)
				}
				if c.want == codec.OpExtended && c.seconds == 2 {
					q.sendAcquire(2, 255, 30, key)
					q.wantReply(codec.OpGranted)
					if held := time.Since(begun); held < 2*time.Second {
						t.Errorf("extended by 2 s, granted to the next after %v", held)
					}
				}
			}
			p.sendExtend(token, 10, key)
			p.wantReply(codec.OpNotHeld)
		}
		if n := srv.budgets.Releases.Used(); n != 0 {
			t.Errorf("%d places of releases are still taken", n)
		}
	})
}

// §4.5: a refusal does not overtake a grant that was decided before it, here because a lease has just ended.
func TestRefusalDoesNotOvertakeAGrant(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv := startServer(t, func(cfg *Config) { cfg.Loops = loops; allowExtensions(cfg) })
		h, p := dial(t, srv), dialOnLoop(t, srv, srv.loops[0])
		for _, refused := range [][]byte{codec.AppendRelease(nil, 0, "k"), codec.AppendExtend(nil, 0, 5, "k")} {
			h.mustAcquire(0, 200, "k")
			p.sendAcquire(2, 250, 200, "k")
			awaitTrue(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
			srv.clockOffset.Add(int64(200 * time.Second))
			p.send(refused)
			g := p.wantReply(codec.OpGranted)
			p.wantReply(codec.OpNotHeld)
			p.sendRelease(g.Token, "k")
			p.wantReply(codec.OpReleased)
		}
	})
}

// A lease of 0 s is refused.
func TestExtensionOfZeroSecondsIsRefused(t *testing.T) {
	srv := startServer(t, allowExtensions)
	p := dial(t, srv)
	p.sendExtend(p.mustAcquire(0, 30, "k"), 0, "k")
	p.wantErrorAndEOF("bad_lease")
}

// In a cluster an extension goes through the log, and so does its answer.
func TestExtensionIsWithheld(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, allowExtensions)
		there := srv.loops[loops-1]
		p, key := dialOnLoop(t, srv, srv.loops[0]), keysOnLoop(there, 1)[0]
		for i, c := range []struct {
			send    func()
			records string
			want    codec.Op
		}{
			{func() { p.sendAcquire(1, 0, 30, key) }, "g " + key + " 1;", codec.OpGranted},
			{func() { p.sendExtend(1, 600, key) }, "k " + key + " 1;", codec.OpExtended},
			{func() { p.sendExtend(2, 600, key) }, "", codec.OpNotHeld},
			{func() { p.sendRelease(1, key) }, "r " + key + " 1;", codec.OpReleased},
		} {
			c.send()
			turn := log.awaitTurns(there, i+1)
			if got := log.submittedTurns(there)[i]; got != c.records || turn.Read != (c.records == "") {
				t.Fatalf("turn %d: %q, read %v; want %q", i+1, got, turn.Read, c.records)
			}
			p.wantNoReplyYet(srv)
			log.confirmLoop(there)
			p.wantReply(c.want)
		}
		awaitNoPendingRequests(t, srv)
	})
}

// The next start after a crash or a planned stop keeps an extended lock.
func TestExtensionsAndStateDir(t *testing.T) {
	t.Parallel()
	path := newStateDir(t)
	var crashCopy string
	var token uint64
	withState := func(path string, f func(srv *Server)) {
		dir := mustOpenState(t, path)
		t.Run("life", func(t *testing.T) {
			f(startServer(t, func(cfg *Config) { cfg.State = dir; allowExtensions(cfg) }))
		})
		dir.Close()
	}
	withState(path, func(srv *Server) {
		p := dial(t, srv)
		token = p.mustAcquire(0, 30, "k")
		p.sendExtend(token, 4000, "k") // refused: the disk has no reason to know of it
		p.wantReply(codec.OpNotHeld)
		awaitTrue(t, "the disk has written the extension", func() bool {
			p.sendExtend(token, 700, "k")
			return p.mustReadReply().Op == codec.OpExtended
		})
		crashCopy = copyAsIfCrashed(t, path)

		blocked := path + "/state.new" // a directory, so that no state can be written
		awaitTrue(t, "the disk has written the last state", func() bool { return os.MkdirAll(blocked+"/x", 0o700) == nil })
		p.sendExtend(token, 800, "k")
		if r := p.mustReadReply(); r.Op != codec.OpNotHeld {
			t.Errorf("%c for an extension that the disk does not know of", r.Op)
		}
		os.RemoveAll(blocked)
	})
	withState(crashCopy, func(srv *Server) {
		if pause := srv.pauseLeft(); pause == 0 || pause > 30*time.Second {
			t.Errorf("after a crash the pause is %v, want that of the lease of 30 s", pause)
		}

		// An operator can release the key of a client from before the crash: the first waiter gets it in the pause.
		p, w := dial(t, srv), dial(t, srv)
		p.sendExtend(token, 60, "k")
		p.wantReply(codec.OpExtended)
		w.sendAcquire(2, 200, codec.MaxLease, "k")
		awaitTrue(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
		if freed, err := srv.Free(t.Context(), "k", token); !freed || err != nil {
			t.Errorf("Free: %v, %v", freed, err)
		}
		w.wantReply(codec.OpGranted)
		p.sendExtend(token, 60, "k")
		p.wantReply(codec.OpNotHeld)
		w.sendRelease(srv.budgets.Tokens.Last(), "k")
		w.wantReply(codec.OpReleased)
		p.sendExtend(token, 60, "k")
		p.wantReply(codec.OpNotHeld)
	})
	withState(path, func(srv *Server) {
		p := dial(t, srv)
		p.sendAcquire(1, 0, 30, "k")
		p.wantReply(codec.OpTimeout)
		p.sendExtend(token, 700, "k")
		p.wantReply(codec.OpExtended)
		p.sendRelease(token, "k")
		p.wantReply(codec.OpReleased)
	})
}
