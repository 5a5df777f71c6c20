package loop

import (
	"math"
	"os"
	"testing"
	"time"

	"ticketing.example/codec"
)

func extending(cfg *Config) { cfg.MaxHold = time.Hour }

func (p *peer) extend(token uint64, seconds uint32, key string) {
	p.t.Helper()
	p.send(codec.AppendExtend(nil, token, seconds, key))
}

// Without MAX_HOLD the byte K is an unknown op, also before the rest of its frame is there.
func TestNoExtensionsUnlessAllowed(t *testing.T) {
	srv := startServer(t, nil)
	p := dial(t, srv)
	p.acquire(1, 0, 30, "k")
	p.want(codec.OpGranted)
	p.send([]byte("K"))
	p.wantError("bad_op")
	q := dial(t, srv)
	q.send(codec.AppendExtend(codec.AppendAcquire(nil, 1, 0, 30, "other"), 1, 1, "other"))
	q.want(codec.OpGranted)
	q.wantError("bad_op")
	eventually(t, "both ends are counted", func() bool { return srv.Snapshot(t.Context(), 0).ended(EndNoExtensions) == 2 })
}

// Every answer to an extension, from the same loop and from another.
func TestExtensions(t *testing.T) {
	t.Parallel()
	eachSize(t, func(t *testing.T, loops int) {
		srv := startServer(t, func(cfg *Config) { cfg.Loops = loops; extending(cfg) })
		for _, l := range srv.loops {
			key := keysOf(l, 1)[0]
			p, q := dial(t, srv), dial(t, srv)
			token := p.token(0, 250, key)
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
				q.extend(c.token, c.seconds, key) // any connection may extend
				if r := q.want(c.want); r.Token != c.answer || string(r.Text) != key {
					t.Errorf("extend token %d by %d s: %c %d %s", c.token, c.seconds, r.Op, r.Token, r.Text)
				}
				if c.want == codec.OpExtended && c.seconds == 2 {
					q.acquire(2, 255, 30, key)
					q.want(codec.OpGranted)
					if held := time.Since(begun); held < 2*time.Second {
						t.Errorf("extended by 2 s, granted to the next after %v", held)
					}
				}
			}
			p.extend(token, 10, key)
			p.want(codec.OpNotHeld)
		}
		if n := srv.budgets.Releases.Used(); n != 0 {
			t.Errorf("%d places of releases are still taken", n)
		}
	})
}

// §4.5: a refusal does not overtake a grant that was decided before it, here because a lease has just ended.
func TestRefusalBehindAGrant(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv := startServer(t, func(cfg *Config) { cfg.Loops = loops; extending(cfg) })
		h, p := dial(t, srv), dialTo(t, srv, srv.loops[0])
		for _, refused := range [][]byte{codec.AppendRelease(nil, 0, "k"), codec.AppendExtend(nil, 0, 5, "k")} {
			h.token(0, 200, "k")
			p.acquire(2, 250, 200, "k")
			eventually(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
			srv.clockOffset.Add(int64(200 * time.Second))
			p.send(refused)
			g := p.want(codec.OpGranted)
			p.want(codec.OpNotHeld)
			p.release(g.Token, "k")
			p.want(codec.OpReleased)
		}
	})
}

// A lease of 0 s is refused.
func TestExtensionByNothing(t *testing.T) {
	srv := startServer(t, extending)
	p := dial(t, srv)
	p.extend(p.token(0, 30, "k"), 0, "k")
	p.wantError("bad_lease")
}

// In a cluster an extension goes through the log, and so does its answer.
func TestExtensionIsWithheld(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, extending)
		there := srv.loops[loops-1]
		p, key := dialTo(t, srv, srv.loops[0]), keysOf(there, 1)[0]
		for i, c := range []struct {
			send    func()
			records string
			want    codec.Op
		}{
			{func() { p.acquire(1, 0, 30, key) }, "g " + key + " 1;", codec.OpGranted},
			{func() { p.extend(1, 600, key) }, "k " + key + " 1;", codec.OpExtended},
			{func() { p.extend(2, 600, key) }, "", codec.OpNotHeld},
			{func() { p.release(1, key) }, "r " + key + " 1;", codec.OpReleased},
		} {
			c.send()
			turn := log.await(there, i+1)
			if got := log.submitted(there)[i]; got != c.records || turn.Read != (c.records == "") {
				t.Fatalf("turn %d: %q, read %v; want %q", i+1, got, turn.Read, c.records)
			}
			p.wantSilence(srv)
			log.confirm(there)
			p.want(c.want)
		}
		wantNothingLeft(t, srv)
	})
}

// The next start after a crash or a planned stop keeps an extended lock.
func TestExtensionsAndStateDir(t *testing.T) {
	t.Parallel()
	path := stateDir(t)
	var left string
	var token uint64
	withState := func(path string, f func(srv *Server)) {
		dir := openState(t, path)
		t.Run("life", func(t *testing.T) {
			f(startServer(t, func(cfg *Config) { cfg.State = dir; extending(cfg) }))
		})
		dir.Close()
	}
	withState(path, func(srv *Server) {
		p := dial(t, srv)
		token = p.token(0, 30, "k")
		p.extend(token, 4000, "k") // refused: the disk has no reason to know of it
		p.want(codec.OpNotHeld)
		eventually(t, "the disk has written the extension", func() bool {
			p.extend(token, 700, "k")
			return p.next().Op == codec.OpExtended
		})
		left = crashed(t, path)

		blocked := path + "/state.new" // a directory, so that no state can be written
		eventually(t, "the disk has written the last state", func() bool { return os.MkdirAll(blocked+"/x", 0o700) == nil })
		p.extend(token, 800, "k")
		if r := p.next(); r.Op != codec.OpNotHeld {
			t.Errorf("%c for an extension that the disk does not know of", r.Op)
		}
		os.RemoveAll(blocked)
	})
	withState(left, func(srv *Server) {
		if pause := srv.pauseLeft(); pause == 0 || pause > 30*time.Second {
			t.Errorf("after a crash the pause is %v, want that of the lease of 30 s", pause)
		}

		// An operator can release the key of a client from before the crash: the first waiter gets it in the pause.
		p, w := dial(t, srv), dial(t, srv)
		p.extend(token, 60, "k")
		p.want(codec.OpExtended)
		w.acquire(2, 200, codec.MaxLease, "k")
		eventually(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
		if freed, err := srv.Free(t.Context(), "k", token); !freed || err != nil {
			t.Errorf("Free: %v, %v", freed, err)
		}
		w.want(codec.OpGranted)
		p.extend(token, 60, "k")
		p.want(codec.OpNotHeld)
		w.release(srv.budgets.Tokens.Last(), "k")
		w.want(codec.OpReleased)
		p.extend(token, 60, "k")
		p.want(codec.OpNotHeld)
	})
	withState(path, func(srv *Server) {
		p := dial(t, srv)
		p.acquire(1, 0, 30, "k")
		p.want(codec.OpTimeout)
		p.extend(token, 700, "k")
		p.want(codec.OpExtended)
		p.release(token, "k")
		p.want(codec.OpReleased)
	})
}
