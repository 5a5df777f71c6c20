package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

func TestClient_4_TenThousandGoroutinesOnTwoConnections(t *testing.T) {
	bubble(t, func(cfg *client.Config) { cfg.Sessions = 0 }, func(r *rig) {
		const goroutines = 10_000
		r.must("warm")
		var wg sync.WaitGroup
		var inside [100]atomic.Int32
		for i := range goroutines {
			wg.Go(func() {
				key := i % len(inside)
				ticket, err := r.c.Acquire(r.ctx, fmt.Sprint("key", key), 0, client.Wait(100*sec))
				if err != nil {
					t.Error(err)
					return
				}
				if n := inside[key].Add(1); n != 1 {
					t.Errorf("%d holders of key %d", n, key)
				}
				inside[key].Add(-1)
				if err := ticket.Release(r.ctx); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		r.wantConns(2)
		st := r.c.Stats()
		if st.InFlight != 0 || st.Queued != 0 || st.Unmatched != 0 {
			t.Fatalf("%+v", st)
		}
		if st.Frames != 2*goroutines+1 || st.Writes > st.Frames/2 {
			t.Fatalf("%d frames in %d writes", st.Frames, st.Writes)
		}
	})
}

func TestClient_4_OneThatWaits255SecondsHoldsUpNobody(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		r.must("held", client.Lease(250*sec))
		r.at(sec)
		longWait := r.call(r.ctx, "held", client.Wait(255*sec))
		for range 100 {
			before := r.since()
			if err := r.must("free").Release(r.ctx); err != nil {
				t.Fatal(err)
			}
			if r.since() != before {
				t.Fatal("it was held up")
			}
		}
		pending(t, longWait)
		res := <-longWait
		if res.err != nil {
			t.Fatal(res.err)
		}
		wantAt(t, res.at, 250*sec)
		r.wantConns(1)
	})
}

// The show of the issue: 1,000 waiters on one session; half time out, a tenth
// cancel, the rest are granted; no connection is lost.
func TestClient_4_AThousandWaitersOnOneSession(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		holder := r.must("k", client.Lease(100*sec))
		var wg sync.WaitGroup
		var granted, timedOut, cancelled atomic.Int32
		cancellable, cancel := context.WithCancel(r.ctx)
		defer cancel()
		startAcquire := func(i int) {
			wg.Go(func() {
				ctx, wait := r.ctx, 100*sec
				switch {
				case i%2 == 0:
					wait = sec * 5
				case i%10 == 1:
					ctx = cancellable
				}
				ticket, err := r.c.Acquire(ctx, "k", 0, client.Wait(wait))
				switch {
				case err == nil:
					granted.Add(1)
					if err := ticket.Release(r.ctx); err != nil {
						t.Error(err)
					}
				case errors.Is(err, context.Canceled):
					wantErrorAsync(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
					cancelled.Add(1)
				default:
					wantErrorAsync(t, err, client.ErrTimeout, client.ClassNotGranted)
					timedOut.Add(1)
				}
			})
		}
		for i := range 999 {
			startAcquire(i)
		}
		r.at(1 * sec)
		startAcquire(999) // is not abandoned: a session that only has such attempts is left, and a release makes another one
		r.at(3 * sec)
		if n := r.srv.Waiting("k"); n != 1000 {
			t.Fatalf("%d waiters", n)
		}
		cancel()
		r.at(10 * sec)
		if err := holder.Release(r.ctx); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
		if granted.Load() != 400 || timedOut.Load() != 500 || cancelled.Load() != 100 {
			t.Fatalf("%d granted, %d timed out, %d cancelled", granted.Load(), timedOut.Load(), cancelled.Load())
		}
		r.wantOpen(1)
		r.wantConns(1)
		// The abandoned attempts were granted too, in order, and released.
		st := r.c.Stats()
		if st.CompensationsSent != 100 || st.CompensationsDropped != 0 || st.Abandoned != 0 || st.Unmatched != 0 {
			t.Fatalf("%+v", st)
		}
		if r.srv.Held("k") != 0 {
			t.Fatal("the key is still held")
		}
	})
}

// wantErrorAsync is wantError for goroutines that are not the test's.
func wantErrorAsync(t *testing.T, err, sentinel error, class client.Class) {
	if !errors.Is(err, sentinel) || client.ClassOf(err) != class {
		t.Errorf("error is %v of class %v, want %v of %v", err, client.ClassOf(err), sentinel, class)
	}
}

func TestClient_4_ManyFramesGoOutInOneWrite(t *testing.T) {
	bubble(t, func(cfg *client.Config) { cfg.DialContext = slowDials(sec, cfg.DialContext) }, func(r *rig) {
		var calls []<-chan result
		for i := range 200 {
			calls = append(calls, r.call(r.ctx, fmt.Sprint("k", i)))
		}
		for _, ch := range calls {
			if res := <-ch; res.err != nil {
				t.Fatal(res.err)
			}
		}
		if st := r.c.Stats(); st.Frames != 200 || st.Writes != 1 {
			t.Fatalf("%d frames in %d writes", st.Frames, st.Writes)
		}
	})
}

func TestClient_4_RepliesInAnyOrder(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		r.srv.Script(scripted.Reorder(
			scripted.Grant(3), scripted.Timeout(), scripted.Busy(), scripted.Grant(9), scripted.Released(),
		)...)
		var calls []<-chan result
		for _, key := range []string{"a", "b", "c", "d"} {
			calls = append(calls, r.call(r.ctx, key))
			r.at(0)
		}
		if err := r.c.Release(r.ctx, "e", 5); err != nil {
			t.Fatal(err)
		}
		if res := resultNow(t, calls[0]); res.err != nil || res.ticket.Token() != 3 || res.ticket.Key() != "a" {
			t.Fatal(res)
		}
		wantError(t, resultNow(t, calls[1]).err, client.ErrTimeout, client.ClassNotGranted)
		wantError(t, resultNow(t, calls[2]).err, client.ErrBusy, client.ClassNotGranted)
		if res := resultNow(t, calls[3]); res.err != nil || res.ticket.Token() != 9 {
			t.Fatal(res)
		}
	})
}

func TestClient_4_UnaskedRepliesChangeNothing(t *testing.T) {
	unasked := [][]byte{
		codec.AppendGranted(nil, 7, 99, "k"), // no call asked for it: to release it could release the lock of another client
		codec.AppendTimeout(nil, 99, "k"),
		codec.AppendBusy(nil, 0, "k"),
		codec.AppendReleased(nil, 7, "k"),
		codec.AppendNotHeld(nil, 7, "k"),
		codec.AppendGranted(nil, 6, 2, "k"), // a second answer to an attempt that was answered
	}
	bubble(t, nil, func(r *rig) {
		r.must("first")
		orders := []scripted.Order{}
		for _, frame := range unasked {
			orders = append(orders, scripted.Raw(frame))
		}
		r.srv.Conns()[0].Cut()
		r.srv.Script(scripted.Honest(), scripted.Then(append(orders, scripted.Honest())...))
		r.must("second")
		third := r.must("third")
		if err := third.Release(r.ctx); err != nil {
			t.Fatal(err)
		}
		if got := r.released(); len(got) != 1 {
			t.Fatalf("released %v", got)
		}
		if st := r.c.Stats(); st.Unmatched != uint64(len(unasked)) || st.Sessions != 1 {
			t.Fatalf("%+v", st)
		}
	})
}

func TestClient_4_ASecondSessionIsOpenedWhenCallsOverlap(t *testing.T) {
	bubble(t, func(cfg *client.Config) { cfg.Sessions = 3 }, func(r *rig) {
		r.wantConns(0) // lazily
		for range 20 {
			if err := r.must("k").Release(r.ctx); err != nil {
				t.Fatal(err)
			}
		}
		r.wantConns(1)
		r.must("held", client.Lease(100*sec))
		for i := range 10 {
			r.call(r.ctx, "held", client.Wait(sec))
			r.wantConns(max(1, min(i+1, 3)))
		}
	})
}

func TestClient_4_ByDefaultASecondConnectionNeedsManyCalls(t *testing.T) {
	bubble(t, func(cfg *client.Config) { cfg.Sessions = 0 }, func(r *rig) {
		r.must("held", client.Lease(250*sec))
		for range 256 {
			r.call(r.ctx, "held", client.Wait(100*sec))
		}
		r.at(sec)
		r.wantConns(1)
		r.call(r.ctx, "held", client.Wait(100*sec))
		r.at(2 * sec)
		r.wantConns(2)
	})
}

func TestClient_4_CallersThatWereAnsweredTogetherShareAWrite(t *testing.T) {
	for calls, early := range map[int]uint64{255: 0, 256: 1} { // a full batch does not wait
		bubble(t, nil, func(r *rig) {
			r.must("warm")
			r.at(sec) // the writer is idle
			before, run := r.c.Stats().Writes, r.c.SlowCaller()
			for i := range calls {
				r.call(r.ctx, fmt.Sprint("key", i))
			}
			r.at(2 * sec)
			if writes := r.c.Stats().Writes - before; writes != early {
				t.Errorf("%d calls: %d writes before the last caller ran, want %d", calls, writes, early)
			}
			run()
			r.at(3 * sec)
			if st := r.c.Stats(); st.Writes-before != 1 || st.Queued != 0 {
				t.Errorf("%d calls: %+v", calls, st)
			}
		})
	}
}

// A busy process, or a logger that blocks, can keep an answered caller from running for long.
func TestClient_4_ARenewalWaitsForNoOtherCaller(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		ticket := r.must("k", client.AutoExtend())
		r.at(sec) // the writer is idle
		defer r.c.SlowCaller()()
		r.at(45 * sec)
		if at, _ := r.extensions(); len(at) != 4 || !ticket.Held() {
			t.Errorf("extended at %v; held: %v", at, ticket.Held())
		}
		before := r.c.Stats().Writes
		r.call(r.ctx, "other")
		r.at(46 * sec)
		if r.c.Stats().Writes != before {
			t.Error("after a renewal, other calls no longer wait to share a write")
		}
	})
}

// endsWithTheAnswer is a context that is seen to be done only when the answer is there too.
type endsWithTheAnswer struct{ context.Context }

func (endsWithTheAnswer) Done() <-chan struct{} {
	time.Sleep(ms)
	done := make(chan struct{})
	close(done)
	return done
}

// A caller that takes its answer after its context has ended must not hold up later calls.
func TestClient_4_AnAnswerAndTheEndOfAContextCoincide(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		r.must("warm", client.AutoExtend())
		ctx := endsWithTheAnswer{r.ctx}
		for range 40 { // a select takes either
			ticket, err := r.c.Acquire(ctx, "k", 0)
			if err == nil {
				err = errors.Join(r.c.Extend(ctx, "k", ticket.Token(), time.Minute), ticket.Release(ctx))
			}
			if err != nil {
				r.Fatal(err)
			}
		}
	})
}
