package loop

import (
	"fmt"
	"slices"
	"testing"

	"ticketing.example/codec"
)

// dialMany connects as many clients as n requests need, when none may have more than maxDue
// in flight.
func dialMany(t *testing.T, srv *Server, l *loop, n int) (clients []*testClient) {
	t.Helper()
	for range (n + maxDue - 1) / maxDue {
		clients = append(clients, dialOnLoop(t, srv, l))
	}
	return clients
}

// sendAll has the clients send n requests; frame makes the i-th.
func sendAll(clients []*testClient, n int, frame func(i int) []byte) {
	for i, p := range clients {
		var b []byte
		for j := i * maxDue; j < min(n, (i+1)*maxDue); j++ {
			b = append(b, frame(j)...)
		}
		p.send(b)
	}
}

// §7: 512 releases in flight; the connection that has the next one waits, with
// everything behind it, and nothing is refused or lost.
func TestReleaseLane(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	localKey, remoteKey := keysOnLoop(here, 1)[0], keysOnLoop(there, 1)[0]
	q, r := dialOnLoop(t, srv, here), dialOnLoop(t, srv, here)
	clients := dialMany(t, srv, here, 512)
	resume := stallLoop(t, there)
	lane := srv.budgets.Releases
	sendAll(clients, 512, func(i int) []byte { return codec.AppendRelease(nil, uint64(1e9+i), remoteKey) })
	awaitTrue(t, "the lane is full", func() bool { return lane.Used() == 512 })
	if n := runOnLoop(here, func() int { return len(sessionsWaitingForLane(here)) }); n != 0 {
		t.Fatalf("%d sessions wait because of 512 releases", n)
	}

	// The 513th, and behind it more input than is kept in memory.
	var b []byte
	const more = 2500
	for i := range more {
		b = codec.AppendRelease(b, uint64(2e9+i), remoteKey)
	}
	b = codec.AppendAcquire(b, 7, 0, 30, localKey)
	sent := make(chan error, 1)
	go func() { _, err := q.Write(b); sent <- err }()
	awaitTrue(t, "the session waits", func() bool { return runOnLoop(here, func() bool { return len(sessionsWaitingForLane(here)) == 1 }) })
	if kept := runOnLoop(here, func() int { return sessionsWaitingForLane(here)[0].pendingInput.Buffered() }); kept > len(here.in.buf) {
		t.Errorf("%d bytes are kept for the session that waits", kept)
	}
	// Others are served meanwhile.
	r.sendAcquire(1, 0, 30, localKey)
	r.wantReply(codec.OpGranted)

	resume()
	for i := range 512 {
		if n := clients[i/maxDue].wantReply(codec.OpNotHeld); n.Token != uint64(1e9+i) {
			t.Fatalf("N for %d, want %d", n.Token, uint64(1e9+i))
		}
	}
	timeouts := 0
	for i := 0; i < more; {
		n := q.mustReadReply()
		if n.Op == codec.OpTimeout && n.Owner == 7 { // the nearer shard's timeout may come earlier
			timeouts++
			continue
		}
		if n.Op != codec.OpNotHeld || n.Token != uint64(2e9+i) {
			t.Fatalf("%c for %d, want N for %d: order is lost", n.Op, n.Token, uint64(2e9+i))
		}
		i++
	}
	if timeouts == 0 {
		q.wantReply(codec.OpTimeout)
	}
	if err := <-sent; err != nil {
		t.Fatal(err)
	}
	awaitTrue(t, "the lane is empty", func() bool { return lane.Used() == 0 })
}

// §7: acquires in flight close at 90 % of 4096 and open below 75 %; a closed
// admission answers B, also for keys that need no other loop.
func TestAcquiresInFlight(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	localKey, remoteKey := keysOnLoop(here, 1)[0], keysOnLoop(there, 1)[0]
	q := dialOnLoop(t, srv, here)
	q2 := dialOnLoop(t, srv, here) // the replies of q wait for the other loop
	const closing = 3687           // 90 % of 4096, rounded up
	clients := dialMany(t, srv, here, closing-1)
	resume := stallLoop(t, there)
	budget := srv.budgets.Acquires
	sendAll(clients, closing-1, func(i int) []byte { return codec.AppendAcquire(nil, uint64(i), 0, 30, remoteKey) })
	awaitTrue(t, "89.99 % are in flight", func() bool { return budget.Used() == closing-1 })
	if !budget.Open(srv.clock()) {
		t.Fatal("closed below 90 %")
	}
	clients[0].sendAcquire(closing, 0, 30, remoteKey) // 256 of its requests are not answered yet
	awaitTrue(t, "it has to wait", func() bool {
		return runOnLoop(here, func() bool {
			return slices.ContainsFunc(here.slots, func(sl slot) bool { return sl.session != nil && sl.session.inputWait == untilNotFull })
		})
	})
	q.sendAcquire(1, 0, 30, localKey)
	q.wantReply(codec.OpGranted)
	q.sendAcquire(2, 0, 30, remoteKey)
	awaitTrue(t, "90 % are in flight", func() bool { return !budget.Open(srv.clock()) })
	q2.sendAcquire(3, 5, 30, remoteKey)
	q2.wantReply(codec.OpBusy)
	q2.sendAcquire(4, 5, 30, localKey)
	q2.wantReply(codec.OpBusy)
	if n, refused := budget.Used(), runOnLoop(here, func() uint64 { return here.busyInFlight }); n != closing || refused != 2 {
		t.Fatalf("%d in flight, want %d; %d are counted as refused, want 2", n, closing, refused)
	}

	resume()
	granted := 0
	for i := range closing - 1 {
		if clients[i/maxDue].mustReadReply().Op == codec.OpGranted {
			granted++
		}
	}
	if granted != 1 {
		t.Fatalf("%d are granted one key", granted)
	}
	q.wantReply(codec.OpTimeout)
	awaitTrue(t, "nothing is in flight", func() bool { return budget.Used() == 0 })
	q2.sendAcquire(5, 0, 30, localKey)
	q2.wantReply(codec.OpTimeout)
}

// A half-closed client still gets what another loop decides for it, and then the
// error for its cut frame.
func TestHalfClosedClientIsAnswered(t *testing.T) {
	for _, cut := range []bool{false, true} {
		t.Run(fmt.Sprintf("cut=%v", cut), func(t *testing.T) {
			srv := startServer(t, nil)
			here, there := srv.loops[0], srv.loops[1]
			p := dialOnLoop(t, srv, here)
			resume := stallLoop(t, there)
			keys := keysOnLoop(there, 100)
			var b []byte
			for i, k := range keys {
				b = codec.AppendAcquire(b, uint64(i), 0, 30, k)
			}
			b = codec.AppendAcquire(b, 1000, 0, 30, keysOnLoop(here, 1)[0])
			if cut {
				b = append(b, 'A', 1)
			}
			p.send(b)
			p.halfClose()
			awaitTrue(t, "the FIN has been seen", func() bool {
				return runOnLoop(here, func() bool { s := here.slots[0].session; return s != nil && s.state > open })
			})
			resume()
			seen := map[uint64]bool{}
			for range 101 {
				seen[p.wantReply(codec.OpGranted).Owner] = true
			}
			if len(seen) != 101 {
				t.Fatalf("%d owners are granted, want 101", len(seen))
			}
			if cut {
				p.wantErrorAndEOF("bad_request")
			} else {
				p.wantEOF()
			}
			awaitTrue(t, "the session is gone", func() bool { return srv.live.Load() == 0 })
		})
	}
}

// Releases that wait for the lane when the client half-closes are still carried out.
func TestHalfClosedClientInTheLane(t *testing.T) {
	srv := startServer(t, nil)
	here, there := srv.loops[0], srv.loops[1]
	key := keysOnLoop(there, 1)[0]
	q := dialOnLoop(t, srv, here)
	clients := dialMany(t, srv, here, 512)
	resume := stallLoop(t, there)
	sendAll(clients, 512, func(i int) []byte { return codec.AppendRelease(nil, uint64(1+i), key) })
	awaitTrue(t, "the lane is full", func() bool { return srv.budgets.Releases.Used() == 512 })
	q.send(codec.AppendRelease(codec.AppendRelease(nil, 1001, key), 1002, key))
	q.halfClose()
	awaitTrue(t, "it waits", func() bool { return runOnLoop(here, func() bool { return len(sessionsWaitingForLane(here)) == 1 }) })
	resume()
	for i := range 2 {
		if r := q.wantReply(codec.OpNotHeld); r.Token != uint64(1001+i) {
			t.Fatalf("answered %d", r.Token)
		}
	}
	q.wantEOF()
}

// Sessions that wait for the release lane (§4.3) go on one for each permit. Unless another loop competes for the
// permit, those of one loop go on in order of arrival.
func TestTheLaneIsFair(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 3 })
	here, there, third := srv.loops[0], srv.loops[1], srv.loops[2]
	localKey, remoteKey := keysOnLoop(here, 1)[0], keysOnLoop(there, 1)[0]
	clients := []*testClient{dialOnLoop(t, srv, third), dialOnLoop(t, srv, here), dialOnLoop(t, srv, here), dialOnLoop(t, srv, here)}
	for srv.budgets.Releases.TryTake() {
	}
	waiting := func(l *loop) []*session { return runOnLoop(l, func() []*session { return sessionsWaitingForLane(l) }) }
	clients[0].sendRelease(1, localKey)
	awaitTrue(t, "it waits", func() bool { return len(waiting(third)) == 1 })
	for i, p := range clients[1:] {
		p.sendRelease(1, remoteKey)
		awaitTrue(t, "it waits", func() bool { return len(waiting(here)) == i+1 })
	}
	before := waiting(here)
	resume := stallLoop(t, there)
	resumeThird := stallLoop(t, third) // in a race for the permit, the loser would queue again at the back
	srv.freeReleasePermits(1)
	awaitTrue(t, "the first goes on", func() bool { return slices.Equal(waiting(here), before[1:]) })
	resumeThird()
	if n := len(waiting(third)); n != 1 {
		t.Fatalf("%d sessions wait on the third loop while the permit is in use, want 1", n)
	}
	resume()
	for _, p := range clients {
		p.wantReply(codec.OpNotHeld)
	}
}

// Queueing for a permit wakes the loop, so that it finds a permit that was freed just before.
func TestQueueingForAPermitWakesTheLoop(t *testing.T) {
	l, _ := newUnstartedLoops(t)
	if l.queueForPermit(&session{}, l.srv.tenantlessBudget); !l.woken.Load() || !l.awaitsPermits.Load() || !l.srv.permitsAwaited.Load() {
		t.Error("the session would wait until another place is freed")
	}
}
