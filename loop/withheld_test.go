package loop

import (
	"fmt"
	"testing"
	"time"

	"ticketing.example/codec"
)

// No answer is sent before its turn is confirmed, and all are sent then.
func TestAnswersAreWithheld(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, func(c *Config) { c.MaxWaiters = 1 })
		here, there := srv.loops[0], srv.loops[loops-1]
		p, w := dialOnLoop(t, srv, here), dialOnLoop(t, srv, here)
		key := keysOnLoop(there, 1)[0]
		step := 0
		// wantWithheld sends a request, checks that no answer comes before its turn is confirmed,
		// and confirms the turn.
		wantWithheld := func(read bool, records string, send func()) {
			t.Helper()
			send()
			step++
			turn := log.awaitTurns(there, step)
			if got := log.submittedTurns(there)[step-1]; got != records || turn.Read != read || turn.Epoch != 1 {
				t.Fatalf("turn %d: %q, read %v, epoch %d; want %q, read %v", step, got, turn.Read, turn.Epoch, records, read)
			}
			p.wantNoReplyYet(srv)
			w.wantNoReplyYet(srv)
			log.confirmLoop(there)
		}
		wantWithheld(false, "g "+key+" 1;", func() { p.sendAcquire(1, 0, 30, key) })
		if g := p.wantReply(codec.OpGranted); g.Token != 1 || g.Owner != 1 {
			t.Fatalf("granted %+v", g)
		}
		wantWithheld(true, "", func() { p.sendAcquire(2, 0, 30, key) })
		p.wantReply(codec.OpTimeout)
		wantWithheld(true, "", func() { p.sendRelease(7, key) })
		p.wantReply(codec.OpNotHeld)
		wantWithheld(false, "", func() { w.sendAcquire(3, 60, 30, key) }) // a waiter gets no reply yet
		w.wantNoReplyYet(srv)
		wantWithheld(false, "", func() { p.sendAcquire(4, 60, 30, key) }) // the queue is full
		p.wantReply(codec.OpBusy)
		wantWithheld(false, "r "+key+" 1;g "+key+" 2;", func() { p.sendRelease(1, key) })
		p.wantReply(codec.OpReleased)
		if g := w.wantReply(codec.OpGranted); g.Token != 2 || g.Owner != 3 {
			t.Fatalf("handed over %+v", g)
		}
		wantWithheld(false, "r "+key+" 2;", func() { w.sendRelease(2, key) })
		w.wantReply(codec.OpReleased)
		awaitNoPendingRequests(t, srv)
	})
}

// A waiter's timeout is sent only once its turn is confirmed. It reveals that the key is held, which needs proof of
// leadership.
func TestTimeoutOfWaiterIsWithheld(t *testing.T) {
	t.Parallel()
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialOnLoop(t, srv, srv.loops[loops-1])
		key := keysOnLoop(l, 1)[0]
		p.sendAcquire(1, 0, 250, key)
		log.awaitTurns(l, 1)
		log.confirmLoop(l)
		p.wantReply(codec.OpGranted)
		p.sendAcquire(2, 200, 60, key)
		log.awaitTurns(l, 2)
		log.confirmLoop(l)
		advanceClock(srv, 100*time.Second)
		awaitLoopsIdle(srv)
		if n := len(log.submittedTurns(l)); n != 2 {
			t.Fatalf("%d turns: a wait of 200 s ended after 100 s", n)
		}
		advanceClock(srv, 100*time.Second)
		if turn := log.awaitTurns(l, 3); !turn.Read || len(turn.Records) > 0 {
			t.Fatalf("turn %+v", turn)
		}
		p.wantNoReplyYet(srv)
		log.confirmLoop(l)
		p.wantReply(codec.OpTimeout)
		awaitNoPendingRequests(t, srv)
	})
}

// Answers about one key come in the order of the requests (§4.4), and none before its turn
// is confirmed.
func TestWithheldAnswersKeepTheirOrder(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialOnLoop(t, srv, srv.loops[loops-1])
		keys := keysOnLoop(l, 2)
		var b []byte
		b = codec.AppendAcquire(b, 1, 0, 30, keys[0])
		b = codec.AppendAcquire(b, 2, 0, 30, keys[0])
		b = codec.AppendRelease(b, 1, keys[0])
		b = codec.AppendRelease(b, 1, keys[0])
		b = codec.AppendAcquire(b, 3, 0, 30, keys[0])
		p.send(b)
		first := log.awaitTurns(l, 1)
		p.sendAcquire(4, 0, 30, keys[1])
		log.awaitTurns(l, 2)
		p.wantNoReplyYet(srv)
		srv.Confirm(0, first.Seq)
		for i, want := range []codec.Op{codec.OpGranted, codec.OpTimeout, codec.OpReleased, codec.OpNotHeld, codec.OpGranted} {
			if r := p.mustReadReply(); r.Op != want {
				t.Fatalf("answer %d is %c, want %c", i, r.Op, want)
			}
		}
		p.wantNoReplyYet(srv)
		srv.Confirm(0, first.Seq) // again changes nothing
		p.wantNoReplyYet(srv)
		log.confirmLoop(l)
		if r := p.wantReply(codec.OpGranted); r.Owner != 4 || r.Token != 3 {
			t.Fatalf("granted %+v", r)
		}
		awaitNoPendingRequests(t, srv)
	})
}

// Confirming one loop's turn sends that loop's answers only, in whichever order the loops are confirmed.
func TestLoopsAreConfirmedIndependently(t *testing.T) {
	srv, log := startLeader(t, 3, nil)
	p := dialOnLoop(t, srv, srv.loops[1])
	var keys []string
	for i, l := range srv.loops {
		keys = append(keys, keysOnLoop(l, 1)[0])
		p.sendAcquire(uint64(i), 0, 30, keys[i])
		log.awaitTurns(l, 1)
	}
	p.wantNoReplyYet(srv)
	for _, i := range []int{2, 0, 1} {
		log.confirmLoop(srv.loops[i])
		if r := p.wantReply(codec.OpGranted); r.Owner != uint64(i) || r.Token != uint64(i+1) || string(r.Text) != keys[i] {
			t.Fatalf("granted %+v, want owner %d", r, i)
		}
		p.wantNoReplyYet(srv)
	}
}

// A lease is counted from the commit, however long that took.
func TestLeaseIsCountedFromCommit(t *testing.T) {
	t.Parallel()
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialOnLoop(t, srv, srv.loops[loops-1])
		key := keysOnLoop(l, 1)[0]
		p.sendAcquire(1, 0, 1, key)
		log.awaitTurns(l, 1)
		p.sendAcquire(2, 200, 30, key)
		log.awaitTurns(l, 2)
		time.Sleep(1100 * time.Millisecond) // longer than the lease
		if n := len(log.submittedTurns(l)); n != 2 {
			t.Fatalf("%d turns: an uncommitted lease has expired: %v", n, log.submittedTurns(l))
		}
		start := time.Now()
		log.confirmLoop(l)
		p.wantReply(codec.OpGranted)
		log.awaitTurns(l, 3)
		if d := time.Since(start); d < time.Second {
			t.Fatalf("a lease of 1 s ended %v after its commit", d)
		}
		if got, want := log.submittedTurns(l)[2], fmt.Sprintf("x %s 1;g %s 2;", key, key); got != want {
			t.Fatalf("records %q, want %q", got, want)
		}
		p.wantNoReplyYet(srv)
		log.confirmLoop(l)
		p.wantReply(codec.OpGranted)
	})
}

// If the session has ended when its grant is confirmed, the grant is released, by a record.
func TestWithheldGrantIsReleased(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialOnLoop(t, srv, srv.loops[loops-1])
		key := keysOnLoop(l, 1)[0]
		p.sendAcquire(1, 0, 250, key)
		log.awaitTurns(l, 1)
		before := srv.live.Load()
		p.reset()
		awaitTrue(t, "the session is gone", func() bool { return srv.live.Load() == before-1 })
		log.confirmLoop(l)
		log.awaitTurns(l, 2)
		if got, want := log.submittedTurns(l)[1], "r "+key+" 1;"; got != want {
			t.Fatalf("records %q, want %q", got, want)
		}
		log.confirmLoop(l)
		awaitNoPendingRequests(t, srv)
		if srv.budgets.Keys.Used() != 0 {
			t.Fatal("a key has no holder and is not free")
		}
	})
}

// The answers to requests before a wrong frame come before its E (§6).
func TestErrorWaitsForWithheld(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialOnLoop(t, srv, srv.loops[loops-1])
		p.send(append(codec.AppendAcquire(nil, 1, 0, 30, keysOnLoop(l, 1)[0]), 'X'))
		log.awaitTurns(l, 1)
		p.wantNoReplyYet(srv)
		log.confirmLoop(l)
		p.wantReply(codec.OpGranted)
		p.wantErrorAndEOF("bad_op")
	})
}

// A half-closed client gets the answers that are confirmed later.
func TestHalfClosedClientOfLeader(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialOnLoop(t, srv, srv.loops[loops-1])
		p.sendAcquire(1, 0, 30, keysOnLoop(l, 1)[0])
		p.halfClose()
		log.awaitTurns(l, 1)
		p.wantNoReplyYet(srv)
		log.confirmLoop(l)
		p.wantReply(codec.OpGranted)
		p.wantEOF()
	})
}

// Requests from before the drain are answered when they are confirmed.
func TestDrainWaitsForWithheld(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p, q := dialOnLoop(t, srv, srv.loops[loops-1]), dialOnLoop(t, srv, l)
		p.sendAcquire(1, 0, 30, keysOnLoop(l, 1)[0])
		log.awaitTurns(l, 1)
		for _, l := range srv.loops {
			runOnLoop(l, func() bool { l.drain(); return true })
		}
		q.wantErrorAndEOF("not_active")
		p.wantNoReplyYet(srv)
		log.confirmLoop(l)
		p.wantReply(codec.OpGranted)
		p.wantErrorAndEOF("not_active")
	})
}

// A former leader could give each of these answers from a state that is out of date.
func TestAnswersWithoutARecordNeedProofOfLeadership(t *testing.T) {
	srv, log := startLeader(t, 1, allowExtensions)
	log.confirmFromNowOn()
	p := dialLevel2(t, srv, "a")
	token := p.mustAcquire(0, 200, "k")
	for reply, request := range map[codec.Op][]byte{
		codec.OpInspected: codec.AppendInspect(nil, 1, "k"),
		codec.OpTimeout:   acquireFrame(2, 0, 1, "k"),
		codec.OpNotHeld:   codec.AppendRelease(nil, token+1, "k"),
		codec.OpCancelled: codec.AppendCancel(nil, 3, "k"),
		codec.OpRefused:   codec.AppendRenew(nil, token, 1<<31, 1, "k"),
	} {
		p.exchange(request, reply)
		turn := log.lastTurn(srv.loops[0])
		if !turn.Read {
			t.Errorf("reply %c: the turn's Read is false, want true, which asks for proof of leadership", reply)
		}
		if len(turn.Records) != 0 {
			t.Errorf("reply %c: the turn has the records %q, want none", reply, turn.Records)
		}
	}
}
