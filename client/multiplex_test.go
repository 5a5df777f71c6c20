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
	inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 0 }, func(r *rig) {
		const goroutines = 10_000
		r.mustAcquire("warm")
		var wg sync.WaitGroup
		var inside [100]atomic.Int32
		for i := range goroutines {
			wg.Go(func() {
				key := i % len(inside)
				ticket, err := r.client.Acquire(r.ctx, fmt.Sprint("key", key), 0, client.Wait(100*sec))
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
		r.wantTotalConns(2)
		st := r.client.Stats()
		if st.InFlight != 0 {
			t.Fatalf("%d calls are in flight after all have returned, want 0", st.InFlight)
		}
		if st.Queued != 0 {
			t.Fatalf("%d calls are queued after all have returned, want 0", st.Queued)
		}
		if st.Unmatched != 0 {
			t.Fatalf("%d replies matched no request, want 0", st.Unmatched)
		}
		if st.Frames != 2*goroutines+1 || st.Writes > st.Frames/2 {
			t.Fatalf("%d frames in %d writes", st.Frames, st.Writes)
		}
	})
}

func TestClient_4_OneThatWaits255SecondsHoldsUpNobody(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.mustAcquire("held", client.Lease(250*sec))
		r.sleepUntil(sec)
		longWait := r.startAcquire(r.ctx, "held", client.Wait(255*sec))
		for range 100 {
			before := r.elapsed()
			if err := r.mustAcquire("free").Release(r.ctx); err != nil {
				t.Fatal(err)
			}
			if r.elapsed() != before {
				t.Fatal("it was held up")
			}
		}
		wantStillBlocked(t, longWait)
		res := <-longWait
		if res.err != nil {
			t.Fatal(res.err)
		}
		wantDuration(t, res.returnedAt, 250*sec)
		r.wantTotalConns(1)
	})
}

// Of 1,000 waiters on one session, half time out, a tenth cancel, and the rest are granted. The connection stays open.
func TestClient_4_AThousandWaitersOnOneSession(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		holder := r.mustAcquire("k", client.Lease(100*sec))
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
				ticket, err := r.client.Acquire(ctx, "k", 0, client.Wait(wait))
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
		for i := range 1000 {
			startAcquire(i)
		}
		r.sleepUntil(3 * sec)
		if n := r.srv.Waiting("k"); n != 1000 {
			t.Fatalf("%d waiters", n)
		}
		cancel()
		r.sleepUntil(10 * sec)
		if err := holder.Release(r.ctx); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
		if granted.Load() != 400 || timedOut.Load() != 500 || cancelled.Load() != 100 {
			t.Fatalf("%d granted, %d timed out, %d cancelled", granted.Load(), timedOut.Load(), cancelled.Load())
		}
		r.wantOpenConns(1)
		r.wantTotalConns(1)
		if n := len(r.receivedFrames(codec.OpCancel)); n != 100 {
			t.Fatalf("%d cancels were sent, want 100, one for each cancelled acquire", n)
		}
		if n := r.srv.Granted("k"); n != 401 {
			t.Fatalf("the key was granted %d times, want 401: never to a cancelled acquire", n)
		}
		st := r.client.Stats()
		if st.CompensationsDropped != 0 {
			t.Fatalf("%d compensating releases were dropped, want 0", st.CompensationsDropped)
		}
		if st.Abandoned != 0 {
			t.Fatalf("after their replies, %d acquires still count as abandoned, want 0", st.Abandoned)
		}
		if st.Unmatched != 0 {
			t.Fatalf("%d replies matched no request, want 0", st.Unmatched)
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
	inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(sec, cfg.DialContext) }, func(r *rig) {
		var calls []<-chan callResult
		for i := range 200 {
			calls = append(calls, r.startAcquire(r.ctx, fmt.Sprint("k", i)))
		}
		for _, ch := range calls {
			if res := <-ch; res.err != nil {
				t.Fatal(res.err)
			}
		}
		if st := r.client.Stats(); st.Frames != 200 || st.Writes != 2 {
			t.Fatalf("%d frames in %d writes, want 200 in one write after that of the hellos", st.Frames, st.Writes)
		}
	})
}

func TestClient_4_RepliesInAnyOrder(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Reorder(
			scripted.Grant(3), scripted.Timeout(), scripted.Busy(), scripted.Grant(9), scripted.Released(),
		)...)
		var calls []<-chan callResult
		for _, key := range []string{"a", "b", "c", "d"} {
			calls = append(calls, r.startAcquire(r.ctx, key))
			r.sleepUntil(0)
		}
		if err := r.client.Release(r.ctx, "e", 5); err != nil {
			t.Fatal(err)
		}
		if res := wantReturned(t, calls[0]); res.err != nil || res.ticket.Token() != 3 || res.ticket.Key() != "a" {
			t.Fatal(res)
		}
		wantError(t, wantReturned(t, calls[1]).err, client.ErrTimeout, client.ClassNotGranted)
		wantError(t, wantReturned(t, calls[2]).err, client.ErrBusy, client.ClassNotGranted)
		if res := wantReturned(t, calls[3]); res.err != nil || res.ticket.Token() != 9 {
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
	inVirtualTime(t, nil, func(r *rig) {
		orders := []scripted.Order{}
		for _, frame := range unasked {
			orders = append(orders, scripted.Raw(frame))
		}
		r.srv.Script(scripted.Honest(), scripted.Honest(), scripted.Then(append(orders, scripted.Honest())...))
		r.mustAcquire("first")
		r.mustAcquire("second")
		third := r.mustAcquire("third")
		if err := third.Release(r.ctx); err != nil {
			t.Fatal(err)
		}
		if got := r.receivedReleases(); len(got) != 1 {
			t.Fatalf("released %v", got)
		}
		st := r.client.Stats()
		if st.Unmatched != uint64(len(unasked)) {
			t.Fatalf("%d replies matched no request, want %d", st.Unmatched, len(unasked))
		}
		if st.Sessions != 1 {
			t.Fatalf("%d sessions are open, want 1", st.Sessions)
		}
	})
}

func TestClient_4_ASecondSessionIsOpenedWhenCallsOverlap(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 3 }, func(r *rig) {
		r.wantTotalConns(0) // lazily
		for range 20 {
			if err := r.mustAcquire("k").Release(r.ctx); err != nil {
				t.Fatal(err)
			}
		}
		r.wantTotalConns(1)
		r.mustAcquire("held", client.Lease(100*sec))
		for i := range 10 {
			r.startAcquire(r.ctx, "held", client.Wait(sec))
			r.wantTotalConns(max(1, min(i+1, 3)))
		}
	})
}

func TestClient_4_ByDefaultASecondConnectionNeedsManyCalls(t *testing.T) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 0 }, func(r *rig) {
		r.mustAcquire("held", client.Lease(250*sec))
		for range 256 {
			r.startAcquire(r.ctx, "held", client.Wait(100*sec))
		}
		r.sleepUntil(sec)
		r.wantTotalConns(1)
		r.startAcquire(r.ctx, "held", client.Wait(100*sec))
		r.sleepUntil(2 * sec)
		r.wantTotalConns(2)
	})
}

// The writer waits until every answered caller has run, so that their next requests share one write.
func TestClient_4_CallersThatWereAnsweredTogetherShareAWrite(t *testing.T) {
	for calls, early := range map[int]uint64{255: 0, 256: 1} { // a full batch does not wait
		inVirtualTime(t, nil, func(r *rig) {
			r.mustAcquire("warm")
			r.sleepUntil(sec) // the writer is idle
			before, run := r.client.Stats().Writes, r.client.SlowCaller()
			for i := range calls {
				r.startAcquire(r.ctx, fmt.Sprint("key", i))
			}
			r.sleepUntil(2 * sec)
			if writes := r.client.Stats().Writes - before; writes != early {
				t.Errorf("%d calls: %d writes before the last caller ran, want %d", calls, writes, early)
			}
			run()
			r.sleepUntil(3 * sec)
			if st := r.client.Stats(); st.Writes-before != 1 || st.Queued != 0 {
				t.Errorf("%d calls: %+v", calls, st)
			}
		})
	}
}

// Renewals are sent even while the writer waits for an answered caller to run. A busy process or a blocking logger can
// delay that caller for long.
func TestClient_4_ARenewalWaitsForNoOtherCaller(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k", client.AutoExtend())
		r.sleepUntil(sec) // the writer is idle
		defer r.client.SlowCaller()()
		r.sleepUntil(45 * sec)
		if at, _ := r.receivedExtensions(); len(at) != 4 || !ticket.Held() {
			t.Errorf("extended at %v; held: %v", at, ticket.Held())
		}
		before := r.client.Stats().Writes
		r.startAcquire(r.ctx, "other")
		r.sleepUntil(46 * sec)
		if r.client.Stats().Writes != before {
			t.Error("after a renewal, other calls no longer wait to share a write")
		}
	})
}

// doneWithReplyContext is a context whose Done first lets the reply arrive, so that a select finds both ready.
type doneWithReplyContext struct{ context.Context }

func (doneWithReplyContext) Done() <-chan struct{} {
	time.Sleep(ms)
	done := make(chan struct{})
	close(done)
	return done
}

// A caller that takes its answer after its context has ended must not hold up later calls.
func TestClient_4_AnAnswerAndTheEndOfAContextCoincide(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.mustAcquire("warm", client.AutoExtend())
		ctx := doneWithReplyContext{r.ctx}
		for range 40 { // select chooses at random
			ticket, err := r.client.Acquire(ctx, "k", 0)
			if err == nil {
				err = errors.Join(r.client.ExtendWith(ctx, []string{"k"}, ticket.Token(), time.Minute), ticket.Release(ctx))
			}
			if err != nil {
				r.Fatal(err)
			}
		}
	})
}
