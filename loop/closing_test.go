package loop

import (
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/shard"
)

// §3.7: a client half-closes while its acquires are queued behind a release that waits for the lane. They leave no
// waiter.
func TestHalfClosedClientLeavesNoWaiter(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	localKey, remoteKey := keysOnLoop(here, 1)[0], keysOnLoop(there, 1)[0]
	h, p := dial(t, srv), dialOnLoop(t, srv, here)
	for _, key := range []string{localKey, remoteKey} {
		h.sendAcquire(1, 0, 60, key)
		h.wantReply(codec.OpGranted)
	}
	for srv.budgets.Releases.TryTake() { // fill the lane
	}
	b := codec.AppendRelease(nil, 1e9, remoteKey)
	b = codec.AppendAcquire(b, 2, 60, 60, localKey)
	b = codec.AppendAcquire(b, 3, 60, 60, remoteKey)
	p.send(b)
	p.halfClose()
	awaitTrue(t, "it waits for the lane", func() bool { return runOnLoop(here, func() bool { return len(sessionsWaitingForLane(here)) == 1 }) })
	srv.freeReleasePermits(512)
	p.wantReply(codec.OpNotHeld)
	p.wantEOF()
	awaitTrue(t, "no waiter is left", func() bool { return srv.budgets.Waiters.Used() == 0 })
}

// A waiter whose session is on another loop gets "busy" if no token is left for the hand-over (§5).
func TestTokensRunOutForAWaiterOnAnotherLoop(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	key := keysOnLoop(here, 1)[0]
	h, w := dialOnLoop(t, srv, here), dialOnLoop(t, srv, there)
	h.sendAcquire(1, 0, 60, key)
	g := h.wantReply(codec.OpGranted)
	w.sendAcquire(2, 60, 60, key)
	awaitTrue(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
	srv.budgets.Tokens.Reserve(0)
	h.sendRelease(g.Token, key)
	h.wantReply(codec.OpReleased)
	if r := w.wantReply(codec.OpBusy); r.Owner != 2 {
		t.Fatalf("got %+v", r)
	}
}

// If a connection breaks before the reply to a grant was sent, the grant is released: the
// key is free at once, not after its lease.
func TestUnsentGrantIsReleased(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	localKey, remoteKey := keysOnLoop(here, 1)[0], keysOnLoop(there, 1)[0]
	p := dialOnLoop(t, srv, here)
	resume := stallLoop(t, there)
	// The reply about localKey is held back until the one about remoteKey is ready.
	p.send(codec.AppendAcquire(codec.AppendAcquire(nil, 1, 0, 250, localKey), 2, 0, 250, remoteKey))
	awaitTrue(t, "mine is granted", func() bool { return srv.budgets.Keys.Used() == 1 })
	p.reset()
	awaitTrue(t, "the grant is given back", func() bool { return srv.budgets.Keys.Used() == 0 })
	awaitTrue(t, "the session is gone", func() bool { return srv.live.Load() == 0 })
	q := dial(t, srv) // gets the slot of p, but not the other grant of p
	resume()
	for _, key := range []string{localKey, remoteKey} {
		q.sendAcquire(3, 10, 30, key)
		if g := q.wantReply(codec.OpGranted); g.Owner != 3 {
			t.Errorf("a grant for owner %d of another client", g.Owner)
		}
	}
}

// If a waiter disconnects while another loop hands the key over to it, the key is free at once.
func TestHandOverToGoneClient(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	key := keysOnLoop(there, 1)[0]
	w, h := dialOnLoop(t, srv, here), dialOnLoop(t, srv, there)
	token := h.mustAcquire(0, 250, key)
	w.sendAcquire(2, 250, 250, key)
	awaitTrue(t, "it waits", func() bool { return srv.budgets.Waiters.Used() == 1 })
	_, hash := srv.shardOf([]byte(key))
	resume := stallLoopAfter(t, there, func() { there.shard.Release(there.now, []byte(key), hash, nil, token, shard.ByRelease) })
	w.reset()
	awaitTrue(t, "the waiter is gone", func() bool { return srv.live.Load() == 1 })
	resume()
	awaitTrue(t, "the key is free", func() bool { return srv.budgets.Keys.Used() == 0 })
}

// §1.8: a half-closed client is disconnected if its answers take longer than 10 s.
func TestHalfClosedClientTimesOut(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	p := dialOnLoop(t, srv, here)
	s := runOnLoop(here, func() *session { return here.slots[0].session })
	resume := stallLoop(t, there)
	p.sendRelease(1, keysOnLoop(there, 1)[0])
	p.halfClose()
	awaitTrue(t, "the FIN has been seen", func() bool { return runOnLoop(here, func() bool { return s.state > open }) })
	advanceClock(srv, closingTimeout)
	p.wantEOF()
	resume()
}

// §6: E not_active says that no unanswered request will be executed. A session with a
// request on a loop that does not answer must not get it.
func TestDrainSendsNoNotActiveWhileARequestMayExecute(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	p, q := dialOnLoop(t, srv, here), dialOnLoop(t, srv, here)
	resume := stallLoop(t, there)
	p.sendRelease(1, keysOnLoop(there, 1)[0])
	awaitTrue(t, "the release is out", func() bool { return srv.budgets.Releases.Used() == 1 })
	here.do(func() {
		here.drain()
		for _, sl := range here.slots { // the time is up at once
			if s := sl.session; s != nil && s.inFlight > 0 {
				s.since = here.now.Add(-closingTimeout)
				here.setDeadline(s, here.now)
			}
		}
	})
	q.wantErrorAndEOF("not_active")
	p.wantEOF()
	resume()
}

// A connection that reaches a loop during its drain gets E not_active.
func TestConnectionDuringADrain(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l := srv.loops[0]
	runOnLoop(l, func() bool { l.drain(); return true })
	dial(t, srv).wantErrorAndEOF("not_active")
}

// §6.2: behind an error 64 KiB of input are discarded, and then the connection is closed.
func TestInputBehindAnErrorIsBounded(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	p, l := dial(t, srv), srv.loops[0]
	s := runOnLoop(l, func() *session {
		s := l.slots[0].session
		l.enter(s, lingering)
		l.clearDeadline(s) // or it is closed after 1 s
		return s
	})
	p.send(make([]byte, lingerBytes))
	awaitTrue(t, "64 KiB are discarded", func() bool { return runOnLoop(l, func() bool { return s.discarded == lingerBytes }) })
	if n := srv.live.Load(); n != 1 {
		t.Error("it is closed already")
	}
	p.send([]byte("X"))
	awaitTrue(t, "it is closed", func() bool { return srv.live.Load() == 0 })
}

// §1.6: further bytes of the first frame do not extend its time, although the server waits for
// the second byte to tell a frame from a digest.
func TestFirstFrameHasFiveSeconds(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	l, p := srv.loops[0], dial(t, srv)
	begun := func(want state) func() bool {
		return func() bool {
			return runOnLoop(l, func() bool { s := l.slots[0].session; return s != nil && s.state == want && s.timer != 0 })
		}
	}
	p.send([]byte("A"))
	awaitTrue(t, "the first byte is read", begun(fresh))
	end := runOnLoop(l, l.deadlines.Next)
	advanceClock(srv, 300*time.Millisecond) // more than the grain of the timers
	p.send([]byte{0})
	awaitTrue(t, "the second byte is read", begun(open))
	if again := runOnLoop(l, l.deadlines.Next); again != end {
		t.Errorf("the second byte puts the end off by %v", again.Sub(end))
	}
	advanceClock(srv, frameTimeout)
	p.wantErrorAndEOF("bad_request")
}
