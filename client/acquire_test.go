package client_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

func TestClient_2_1_OneDeadlineOverQueueReconnectsAndReply(t *testing.T) {
	t.Run("no server", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.RefuseDials(math.MaxInt16)
			res := r.acquire(r.ctx, "k", client.Wait(1500*ms)) // normalised: 2 s
			wantError(t, res.err, client.ErrTimeout, client.ClassNotExecuted)
			wantDuration(t, res.returnedAt, 2*sec)
		})
	})
	t.Run("a server that moves its clients on for ever", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Otherwise(scripted.After(400*ms, scripted.Error("not_active")))
			res := r.acquire(r.ctx, "k", client.Wait(3*sec))
			wantError(t, res.err, client.ErrTimeout, client.ClassNotExecuted)
			if res.returnedAt != 3*sec && res.returnedAt > 3*sec+1250*ms {
				t.Fatalf("it ended after %v", res.returnedAt)
			}
			frames := r.receivedFrames(codec.OpAcquire)
			if len(frames) < 2 || frames[0].Wait != 3 || frames[len(frames)-1].Wait != 1 {
				t.Fatalf("frames %+v: want waits that fall from 3 to 1", frames)
			}
		})
	})
	t.Run("the context ends it sooner", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Otherwise(scripted.Silent())
			ctx, cancel := context.WithTimeout(r.ctx, 700*ms)
			defer cancel()
			res := r.acquire(ctx, "k", client.Wait(2*sec))
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, 700*ms)
		})
	})
	t.Run("the context does not end it later", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.RefuseDials(math.MaxInt16)
			ctx, cancel := context.WithTimeout(r.ctx, time.Hour)
			defer cancel()
			wantDuration(t, r.acquire(ctx, "k", client.Wait(2*sec)).returnedAt, 2*sec)
		})
	})
}

func TestClient_2_2_ANewOwnerForEachCallKeptOverRetries(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Error("not_active"))
		r.srv.Script(scripted.Error("no_leader"))
		seen := map[uint64]bool{}
		var calls []<-chan callResult
		for range 50 {
			calls = append(calls, r.startAcquire(r.ctx, "k", client.Wait(5*sec)))
		}
		r.sleepUntil(6 * sec)
		for _, ch := range calls {
			wantReturned(t, ch)
		}
		for _, f := range r.receivedFrames(codec.OpAcquire) {
			if f.ID == 0 {
				t.Fatal("owner 0")
			}
			seen[f.ID] = true
		}
		if len(seen) != 50 {
			t.Fatalf("%d owners for 50 calls", len(seen))
		}
		last := map[uint64]int{} // connection, by owner
		for _, f := range r.receivedFrames(codec.OpAcquire) {
			last[f.ID] = f.Conn
		}
		for owner, conn := range last {
			if conn != 3 {
				t.Fatalf("owner %d was last seen on connection %d: its retry has another owner", owner, conn)
			}
		}
	})
}

func TestClient_2_2_OwnersFailClosedBeforeTheyWrap(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.client.SetLastOwner(math.MaxUint64 - 1)
		r.mustAcquire("a")
		if f := r.receivedFrames(codec.OpAcquire)[0]; f.ID != math.MaxUint64 {
			t.Fatalf("owner %d", f.ID)
		}
		for range 3 {
			_, err := r.client.Acquire(r.ctx, "b", 0)
			wantError(t, err, client.ErrOwnersExhausted, client.ClassNotExecuted)
		}
		if n := len(r.receivedFrames(codec.OpAcquire)); n != 1 {
			t.Fatalf("%d frames were sent", n)
		}
	})
}

func TestClient_2_3_TheFrameCarriesWhatIsLeftOfTheWaitRoundedUp(t *testing.T) {
	for _, tc := range []struct {
		late time.Duration
		wait time.Duration
		want uint8
	}{
		{0, 255 * sec, 255},
		{1, 255 * sec, 255},
		{sec, 255 * sec, 254},
		{2500 * ms, 10 * sec, 8},
		{3 * sec, 10 * sec, 7},
		{999 * ms, sec, 1},
	} {
		inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(tc.late, cfg.DialContext) }, func(r *rig) {
			r.acquire(r.ctx, "k", client.Wait(tc.wait))
			if f := r.receivedFrames(codec.OpAcquire); len(f) != 1 || f[0].Wait != tc.want {
				t.Errorf("%v late, wait %v: frames %+v, want wait %d", tc.late, tc.wait, f, tc.want)
			}
		})
	}
}

func TestClient_2_4_WaitZeroIsOneImmediateAttempt(t *testing.T) {
	t.Run("held", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.mustAcquire("k")
			res := r.acquire(r.ctx, "k", client.Wait(0))
			wantError(t, res.err, client.ErrTimeout, client.ClassNotGranted)
			wantDuration(t, res.returnedAt, 0)
			if f := r.receivedFrames(codec.OpAcquire)[1]; f.Wait != 0 {
				t.Fatalf("wire wait %d", f.Wait)
			}
		})
	})
	t.Run("its transport deadline is 5 s", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.RefuseDials(math.MaxInt16)
			res := r.acquire(r.ctx, "k", client.Wait(0))
			wantError(t, res.err, client.ErrTimeout, client.ClassNotExecuted)
			wantDuration(t, res.returnedAt, 5*sec)
		})
	})
	t.Run("sent and silent", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Otherwise(scripted.Silent())
			res := r.acquire(r.ctx, "k", client.Wait(0))
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, 5*sec)
			r.wantCancelled()
		})
	})
	t.Run("late, and 0 all the same", func(t *testing.T) {
		inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(4*sec, cfg.DialContext) }, func(r *rig) {
			r.mustAcquire("k", client.Wait(0))
			if f := r.receivedFrames(codec.OpAcquire)[0]; f.Wait != 0 {
				t.Fatalf("wire wait %d", f.Wait)
			}
		})
	})
	t.Run("another connection while certainly unsent", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.RefuseDials(2)
			r.srv.Script(scripted.Error("no_leader"))
			r.mustAcquire("k", client.Wait(0))
			r.wantTotalConns(2)
		})
	})
	t.Run("no other connection once sent", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.CutAfter())
			res := r.acquire(r.ctx, "k", client.Wait(0))
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			r.sleepUntil(10 * sec)
			if n := len(r.receivedFrames(codec.OpAcquire)); n != 1 {
				t.Fatalf("sent %d times", n)
			}
		})
	})
}

func TestClient_2_6_DeadlineInTheLocalQueueIsATimeoutAndNothingIsSent(t *testing.T) {
	t.Run("behind a writer that is blocked", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Honest(), scripted.Stall(0))
			r.mustAcquire("first")
			blocked := r.startAcquire(r.ctx, "stuck", client.Wait(30*sec))
			r.sleepUntil(sec)
			queued := r.startAcquire(r.ctx, "queued", client.Wait(2*sec))
			r.sleepUntil(3*sec - 1)
			wantStillBlocked(t, queued)
			res := <-queued
			wantError(t, res.err, client.ErrTimeout, client.ClassNotExecuted)
			wantDuration(t, res.returnedAt, 3*sec)
			if errors.Is(res.err, client.ErrUnavailable) {
				t.Fatalf("there was a session: %v", res.err)
			}
			wantStillBlocked(t, blocked)
			r.srv.Conns()[0].Cut()
			r.sleepUntil(40 * sec)
			for _, f := range r.receivedFrames(codec.OpAcquire) {
				if f.Key == "queued" {
					t.Fatal("it was sent after it had been reported as never sent")
				}
			}
		})
	})
	t.Run("without a session the reason is told", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.RefuseDials(math.MaxInt16)
			res := r.acquire(r.ctx, "k", client.Wait(sec))
			wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
			wantError(t, res.err, client.ErrTimeout, client.ClassNotExecuted)
			wantError(t, res.err, scripted.ErrRefused, client.ClassNotExecuted)
		})
	})
	t.Run("while still connecting", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.HangDials(math.MaxInt8)
			res := r.acquire(r.ctx, "k", client.Wait(sec))
			wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
			wantDuration(t, res.returnedAt, sec)
			if errors.Is(res.err, context.DeadlineExceeded) {
				t.Fatalf("no context of the caller has ended: %v", res.err)
			}
		})
	})
	t.Run("at the very instant", func(t *testing.T) {
		for range 20 { // the connection is there in the moment of the deadline
			inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(sec, cfg.DialContext) }, func(r *rig) {
				res := r.acquire(r.ctx, "k", client.Wait(sec))
				wantError(t, res.err, client.ErrTimeout, client.ClassNotExecuted)
				if n := len(r.receivedFrames(codec.OpAcquire)); n != 0 {
					t.Fatal("it was sent")
				}
			})
		}
	})
	t.Run("the context ends it", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) { // and nothing is sent when the server comes
			r.srv.HangDials(1)
			ctx, cancel := context.WithCancel(r.ctx)
			left, stays := r.startAcquire(ctx, "left"), r.startAcquire(r.ctx, "stays")
			r.sleepUntil(sec)
			cancel()
			wantError(t, wantReturned(t, left).err, context.Canceled, client.ClassNotExecuted)
			if res := <-stays; res.err != nil {
				t.Fatal(res.err)
			}
			for _, f := range r.receivedFrames(codec.OpAcquire) {
				if f.Key == "left" {
					t.Fatal("it was sent after it had been reported as never sent")
				}
			}
		})
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.HangDials(math.MaxInt8)
			ctx, cancel := context.WithTimeout(r.ctx, sec)
			defer cancel()
			res := r.acquire(ctx, "k")
			wantError(t, res.err, client.ErrTimeout, client.ClassNotExecuted)
			wantError(t, res.err, context.DeadlineExceeded, client.ClassNotExecuted)
			wantDuration(t, res.returnedAt, sec)

			reason := errors.New("the caller has a reason")
			cancelled, stop := context.WithCancelCause(r.ctx)
			ch := r.startAcquire(cancelled, "k")
			r.sleepUntil(2 * sec)
			stop(reason)
			res = wantReturned(t, ch)
			wantError(t, res.err, context.Canceled, client.ClassNotExecuted)
			wantError(t, res.err, reason, client.ClassNotExecuted)

			res = r.acquire(cancelled, "k") // done before it began
			wantError(t, res.err, context.Canceled, client.ClassNotExecuted)
			if st := r.client.Stats(); st.Queued != 0 {
				t.Fatalf("%d calls are still queued, want 0", st.Queued)
			}
		})
	})
}

func TestClient_2_9_TimeoutAndBusyAreFinal(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Timeout(), scripted.Busy(), scripted.Timeout(), scripted.Busy())
		res := r.acquire(r.ctx, "k")
		wantError(t, res.err, client.ErrTimeout, client.ClassNotGranted)
		res = r.acquire(r.ctx, "k")
		wantError(t, res.err, client.ErrBusy, client.ClassNotGranted)
		// A context that is cancelled at the same moment changes nothing: the caller gets the reply that was
		// matched.
		for _, want := range []error{client.ErrTimeout, client.ErrBusy} {
			ctx := &cancelAfterErrCalls{r.ctx, 1}
			res = r.acquire(ctx, "k")
			wantError(t, res.err, want, client.ClassNotGranted)
		}
		if n := len(r.receivedFrames(codec.OpAcquire)); n != 4 {
			t.Fatalf("%d attempts were sent for 4 calls", n)
		}
	})
}
