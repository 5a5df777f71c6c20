package loop

import (
	"math"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/shard"
)

// §3.7: a request that a half-closed client has sent behind the lane does not leave
// a waiter whose outcome no client can get.
func TestHalfClosedClientLeavesNoWaiter(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	mine, theirs := keysOf(here, 1)[0], keysOf(there, 1)[0]
	h, p := dial(t, srv), dialTo(t, srv, here)
	for _, key := range []string{mine, theirs} {
		h.acquire(1, 0, 60, key)
		h.want(codec.OpGranted)
	}
	for srv.budgets.Releases.TryTake() { // fill the lane
	}
	b := codec.AppendRelease(nil, 1e9, theirs)
	b = codec.AppendAcquire(b, 2, 60, 60, mine)
	b = codec.AppendAcquire(b, 3, 60, 60, theirs)
	p.send(b)
	p.halfClose()
	eventually(t, "it waits for the lane", func() bool { return queryLoop(here, func() bool { return len(inLane(here)) == 1 }) })
	srv.freeReleasePermits(512)
	p.want(codec.OpNotHeld)
	p.wantEnd()
	eventually(t, "no waiter is left", func() bool { return srv.budgets.Waiters.Used() == 0 })
}

// A waiter whose session is on another loop gets B if no token is left at its turn (§5).
func TestTokensRunOutForAWaiterAbroad(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	key := keysOf(here, 1)[0]
	h, w := dialTo(t, srv, here), dialTo(t, srv, there)
	h.acquire(1, 0, 60, key)
	g := h.want(codec.OpGranted)
	w.acquire(2, 60, 60, key)
	eventually(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
	queryLoop(here, func() bool { *srv.budgets.Tokens = *shard.NewTokens(math.MaxUint64); return true })
	h.release(g.Token, key)
	h.want(codec.OpReleased)
	if r := w.want(codec.OpBusy); r.Owner != 2 {
		t.Fatalf("got %+v", r)
	}
}

// If a connection breaks before the reply to a grant was sent, the grant is released: the
// key is free at once, not after its lease.
func TestUnsentGrantIsReleased(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	mine, theirs := keysOf(here, 1)[0], keysOf(there, 1)[0]
	p := dialTo(t, srv, here)
	goOn := stall(t, there)
	// The reply about mine is withheld until the one about theirs is there.
	p.send(codec.AppendAcquire(codec.AppendAcquire(nil, 1, 0, 250, mine), 2, 0, 250, theirs))
	eventually(t, "mine is granted", func() bool { return srv.budgets.Keys.Used() == 1 })
	p.reset()
	eventually(t, "the grant is given back", func() bool { return srv.budgets.Keys.Used() == 0 })
	eventually(t, "the session is gone", func() bool { return srv.live.Load() == 0 })
	q := dial(t, srv) // gets the slot of p, but not the other grant of p
	goOn()
	for _, key := range []string{mine, theirs} {
		q.acquire(3, 10, 30, key)
		if g := q.want(codec.OpGranted); g.Owner != 3 {
			t.Errorf("a grant for owner %d of another client", g.Owner)
		}
	}
}

// If a waiter disconnects while another loop hands the key over to it, the key is free at once.
func TestHandOverToGoneClient(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	key := keysOf(there, 1)[0]
	w, h := dialTo(t, srv, here), dialTo(t, srv, there)
	token := h.token(0, 250, key)
	w.acquire(2, 250, 250, key)
	eventually(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
	_, hash := srv.shardOf([]byte(key))
	goOn := keep(t, there, func() { there.shard.Release(there.now, []byte(key), hash, token) })
	w.reset()
	eventually(t, "the waiter is gone", func() bool { return srv.live.Load() == 1 })
	goOn()
	eventually(t, "the key is free", func() bool { return srv.budgets.Keys.Used() == 0 })
}

// §1.8: a half-closed client is disconnected if its answers take longer than 10 s.
func TestHalfClosedClientIsBounded(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	p := dialTo(t, srv, here)
	s := queryLoop(here, func() *session { return here.slots[0].session })
	goOn := stall(t, there)
	p.release(1, keysOf(there, 1)[0])
	p.halfClose()
	eventually(t, "the FIN has been seen", func() bool { return queryLoop(here, func() bool { return s.state > open }) })
	letPass(srv, closingTimeout)
	p.wantEnd()
	goOn()
}

// §6: E not_active says that no unanswered request will be executed. A session with a
// request on a loop that does not answer must not get it.
func TestDrainDoesNotLie(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	p, q := dialTo(t, srv, here), dialTo(t, srv, here)
	goOn := stall(t, there)
	p.release(1, keysOf(there, 1)[0])
	eventually(t, "the release is out", func() bool { return srv.budgets.Releases.Used() == 1 })
	here.do(func() {
		here.drain()
		for _, sl := range here.slots { // the time is up at once
			if s := sl.session; s != nil && s.inFlight > 0 {
				s.since = here.now.Add(-closingTimeout)
				here.setDeadline(s, here.now)
			}
		}
	})
	q.wantError("not_active")
	p.wantEnd()
	goOn()
}

// A connection that a loop gets when it drains already is told so too.
func TestConnectionDuringADrain(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	queryLoop(l, func() bool { l.drain(); return true })
	dial(t, srv).wantError("not_active")
}

// §6.2: behind an error 64 KiB of input are discarded, and then the connection is closed.
func TestInputBehindAnErrorIsBounded(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p, l := dial(t, srv), srv.loops[0]
	s := queryLoop(l, func() *session {
		s := l.slots[0].session
		l.enter(s, lingering)
		l.clearDeadline(s) // or it is closed after 1 s
		return s
	})
	p.send(make([]byte, lingerBytes))
	eventually(t, "64 KiB are discarded", func() bool { return queryLoop(l, func() bool { return s.discarded == lingerBytes }) })
	if n := srv.live.Load(); n != 1 {
		t.Error("it is closed already")
	}
	p.send([]byte("X"))
	eventually(t, "it is closed", func() bool { return srv.live.Load() == 0 })
}

// §1.6: further bytes of the first frame do not extend its time, although the server waits for
// the second byte to tell a frame from a digest.
func TestFirstFrameHasFiveSeconds(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l, p := srv.loops[0], dial(t, srv)
	begun := func(want state) func() bool {
		return func() bool {
			return queryLoop(l, func() bool { s := l.slots[0].session; return s != nil && s.state == want && s.timer != 0 })
		}
	}
	p.send([]byte("A"))
	eventually(t, "the first byte is read", begun(fresh))
	end := queryLoop(l, l.deadlines.Next)
	letPass(srv, 300*time.Millisecond) // more than the grain of the timers
	p.send([]byte{0})
	eventually(t, "the second byte is read", begun(open))
	if again := queryLoop(l, l.deadlines.Next); again != end {
		t.Errorf("the second byte puts the end off by %v", again.Sub(end))
	}
	letPass(srv, frameTimeout)
	p.wantError("bad_request")
}
