package loop

import (
	"fmt"
	"testing"
	"time"

	"ticketing.example/codec"
)

// No answer is sent before its turn is confirmed, and all are sent then.
func TestAnswersAreWithheld(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, func(c *Config) { c.MaxWaiters = 1 })
		here, there := srv.loops[0], srv.loops[loops-1]
		p, w := dialTo(t, srv, here), dialTo(t, srv, here)
		key := keysOf(there, 1)[0]
		step := 0
		// withheld sends a request, checks that no answer comes before its turn is confirmed,
		// and confirms the turn.
		withheld := func(read bool, records string, send func()) {
			t.Helper()
			send()
			step++
			turn := log.await(there, step)
			if got := log.submitted(there)[step-1]; got != records || turn.Read != read || turn.Epoch != 1 {
				t.Fatalf("turn %d: %q, read %v, epoch %d; want %q, read %v", step, got, turn.Read, turn.Epoch, records, read)
			}
			p.wantSilence(srv)
			w.wantSilence(srv)
			log.confirm(there)
		}
		withheld(false, "g "+key+" 1;", func() { p.acquire(1, 0, 30, key) })
		if g := p.want(codec.OpGranted); g.Token != 1 || g.Owner != 1 {
			t.Fatalf("granted %+v", g)
		}
		withheld(true, "", func() { p.acquire(2, 0, 30, key) })
		p.want(codec.OpTimeout)
		withheld(true, "", func() { p.release(7, key) })
		p.want(codec.OpNotHeld)
		withheld(false, "", func() { w.acquire(3, 60, 30, key) }) // parked: nothing to say
		w.wantSilence(srv)
		withheld(false, "", func() { p.acquire(4, 60, 30, key) }) // the queue is full
		p.want(codec.OpBusy)
		withheld(false, "r "+key+" 1;g "+key+" 2;", func() { p.release(1, key) })
		p.want(codec.OpReleased)
		if g := w.want(codec.OpGranted); g.Token != 2 || g.Owner != 3 {
			t.Fatalf("handed over %+v", g)
		}
		withheld(false, "r "+key+" 2;", func() { w.release(2, key) })
		w.want(codec.OpReleased)
		wantNothingLeft(t, srv)
	})
}

// The end of a wait shows that the key is still held: it needs proof of leadership.
func TestTimeoutOfWaiterIsWithheld(t *testing.T) {
	t.Parallel()
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialTo(t, srv, srv.loops[loops-1])
		key := keysOf(l, 1)[0]
		p.acquire(1, 0, 250, key)
		log.await(l, 1)
		log.confirm(l)
		p.want(codec.OpGranted)
		p.acquire(2, 200, 60, key)
		log.await(l, 2)
		log.confirm(l)
		letPass(srv, 100*time.Second)
		quiesce(srv)
		if n := len(log.submitted(l)); n != 2 {
			t.Fatalf("%d turns: a wait of 200 s ended after 100 s", n)
		}
		letPass(srv, 100*time.Second)
		if turn := log.await(l, 3); !turn.Read || len(turn.Records) > 0 {
			t.Fatalf("turn %+v", turn)
		}
		p.wantSilence(srv)
		log.confirm(l)
		p.want(codec.OpTimeout)
		wantNothingLeft(t, srv)
	})
}

// Answers about one key come in the order of the requests (§4.4), and none before its turn
// is confirmed.
func TestWithheldOrder(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialTo(t, srv, srv.loops[loops-1])
		keys := keysOf(l, 2)
		var b []byte
		b = codec.AppendAcquire(b, 1, 0, 30, keys[0])
		b = codec.AppendAcquire(b, 2, 0, 30, keys[0])
		b = codec.AppendRelease(b, 1, keys[0])
		b = codec.AppendRelease(b, 1, keys[0])
		b = codec.AppendAcquire(b, 3, 0, 30, keys[0])
		p.send(b)
		first := log.await(l, 1)
		p.acquire(4, 0, 30, keys[1])
		log.await(l, 2)
		p.wantSilence(srv)
		srv.Confirm(0, first.Seq)
		for i, want := range []codec.Op{codec.OpGranted, codec.OpTimeout, codec.OpReleased, codec.OpNotHeld, codec.OpGranted} {
			if r := p.next(); r.Op != want {
				t.Fatalf("answer %d is %c, want %c", i, r.Op, want)
			}
		}
		p.wantSilence(srv)
		srv.Confirm(0, first.Seq) // again changes nothing
		p.wantSilence(srv)
		log.confirm(l)
		if r := p.want(codec.OpGranted); r.Owner != 4 || r.Token != 3 {
			t.Fatalf("granted %+v", r)
		}
		wantNothingLeft(t, srv)
	})
}

// Loops are confirmed apart from each other.
func TestConfirmOutOfPhase(t *testing.T) {
	srv, log := startLeader(t, 3, nil)
	p := dialTo(t, srv, srv.loops[1])
	var keys []string
	for i, l := range srv.loops {
		keys = append(keys, keysOf(l, 1)[0])
		p.acquire(uint64(i), 0, 30, keys[i])
		log.await(l, 1)
	}
	p.wantSilence(srv)
	for _, i := range []int{2, 0, 1} {
		log.confirm(srv.loops[i])
		if r := p.want(codec.OpGranted); r.Owner != uint64(i) || r.Token != uint64(i+1) || string(r.Text) != keys[i] {
			t.Fatalf("granted %+v, want owner %d", r, i)
		}
		p.wantSilence(srv)
	}
}

// A lease is counted from the commit, however long that took.
func TestLeaseIsCountedFromCommit(t *testing.T) {
	t.Parallel()
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialTo(t, srv, srv.loops[loops-1])
		key := keysOf(l, 1)[0]
		p.acquire(1, 0, 1, key)
		log.await(l, 1)
		p.acquire(2, 200, 30, key)
		log.await(l, 2)
		time.Sleep(1100 * time.Millisecond) // longer than the lease
		if n := len(log.submitted(l)); n != 2 {
			t.Fatalf("%d turns: an uncommitted lease has expired: %v", n, log.submitted(l))
		}
		start := time.Now()
		log.confirm(l)
		p.want(codec.OpGranted)
		log.await(l, 3)
		if d := time.Since(start); d < time.Second {
			t.Fatalf("a lease of 1 s ended %v after its commit", d)
		}
		if got, want := log.submitted(l)[2], fmt.Sprintf("x %s 1;g %s 2;", key, key); got != want {
			t.Fatalf("records %q, want %q", got, want)
		}
		p.wantSilence(srv)
		log.confirm(l)
		p.want(codec.OpGranted)
	})
}

// If the session has ended when its grant is confirmed, the grant is released, by a record.
func TestWithheldGrantIsReleased(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialTo(t, srv, srv.loops[loops-1])
		key := keysOf(l, 1)[0]
		p.acquire(1, 0, 250, key)
		log.await(l, 1)
		before := srv.live.Load()
		p.reset()
		eventually(t, "the session is gone", func() bool { return srv.live.Load() == before-1 })
		log.confirm(l)
		log.await(l, 2)
		if got, want := log.submitted(l)[1], "r "+key+" 1;"; got != want {
			t.Fatalf("records %q, want %q", got, want)
		}
		log.confirm(l)
		wantNothingLeft(t, srv)
		if srv.budgets.Keys.Used() != 0 {
			t.Fatal("a key has no holder and is not free")
		}
	})
}

// The answers to requests before a wrong frame come before its E (§6).
func TestErrorWaitsForWithheld(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialTo(t, srv, srv.loops[loops-1])
		p.send(append(codec.AppendAcquire(nil, 1, 0, 30, keysOf(l, 1)[0]), 'X'))
		log.await(l, 1)
		p.wantSilence(srv)
		log.confirm(l)
		p.want(codec.OpGranted)
		p.wantError("bad_op")
	})
}

// A half-closed client gets the answers that are confirmed later.
func TestHalfClosedClientOfLeader(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p := dialTo(t, srv, srv.loops[loops-1])
		p.acquire(1, 0, 30, keysOf(l, 1)[0])
		p.halfClose()
		log.await(l, 1)
		p.wantSilence(srv)
		log.confirm(l)
		p.want(codec.OpGranted)
		p.wantEnd()
	})
}

// Requests from before the drain are answered when they are confirmed.
func TestDrainWaitsForWithheld(t *testing.T) {
	eachSize(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		l := srv.loops[0]
		p, q := dialTo(t, srv, srv.loops[loops-1]), dialTo(t, srv, l)
		p.acquire(1, 0, 30, keysOf(l, 1)[0])
		log.await(l, 1)
		for _, l := range srv.loops {
			queryLoop(l, func() bool { l.drain(); return true })
		}
		q.wantError("not_active")
		p.wantSilence(srv)
		log.confirm(l)
		p.want(codec.OpGranted)
		p.wantError("not_active")
	})
}

// A former leader could give each of these answers from a state that is out of date.
func TestAnswersWithoutARecordNeedProofOfLeadership(t *testing.T) {
	srv, log := startLeader(t, 1, extending)
	log.confirmAll()
	p := dial2(t, srv, "a", 0, 1)
	token := p.token(0, 200, "k")
	for reply, request := range map[codec.Op][]byte{
		codec.OpInspected: codec.AppendInspect(nil, 1, "k"),
		codec.OpTimeout:   acquireWith(2, 0, 1, "k"),
		codec.OpNotHeld:   codec.AppendRelease(nil, token+1, "k"),
		codec.OpCancelled: codec.AppendCancel(nil, 3, "k"),
		codec.OpRefused:   codec.AppendRenew(nil, token, 1<<31, 1, "k"),
	} {
		p.do(request, reply)
		if turn := log.last(srv.loops[0]); !turn.Read || len(turn.Records) != 0 {
			t.Errorf("%c: %+v", reply, turn)
		}
	}
}
