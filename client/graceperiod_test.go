package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// The deadline of a call with wait 1 s that is sent 400 ms late is at 1 s. The call waits for a reply that is in flight
// for 1.25 s more.
const (
	dialDelay   = 400 * ms
	graceEndsAt = 2250 * ms
)

// withDialsOf400ms is like inVirtualTime, but each dial takes dialDelay.
func withDialsOf400ms(t *testing.T, f func(r *rig)) {
	inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(dialDelay, cfg.DialContext) }, f)
}

func TestClient_2_7_GracePeriodTakesTimeoutAndBusyAfterTheDeadline(t *testing.T) {
	for _, tc := range []struct {
		order scripted.Order
		want  error
	}{{scripted.Timeout(), client.ErrTimeout}, {scripted.Busy(), client.ErrBusy}} {
		for _, after := range []struct{ sent, seen int }{{601, 1001}, {1000, 1400}, {1849, 2249}} { // ms
			withDialsOf400ms(t, func(r *rig) {
				r.srv.Script(scripted.After(time.Duration(after.sent)*ms, tc.order))
				res := r.acquire(r.ctx, "k", client.Wait(sec))
				wantError(t, res.err, tc.want, client.ClassNotGranted)
				wantDuration(t, res.returnedAt, time.Duration(after.seen)*ms)
				r.wantOpenConns(1)
			})
		}
	}
}

func TestClient_2_7_GracePeriodReleasesALateGrant(t *testing.T) {
	for _, sent := range []int{600, 601, 1000, 1849} { // 600 ms: exactly the deadline
		withDialsOf400ms(t, func(r *rig) {
			r.srv.Script(scripted.After(time.Duration(sent)*ms, scripted.Grant(7)))
			res := r.acquire(r.ctx, "k", client.Wait(sec))
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, dialDelay+time.Duration(sent)*ms)
			r.wantOpenConns(1)
			if got := r.receivedReleases(); len(got) != 1 || got[0] != "k=7" {
				t.Fatalf("released %v, want k=7", got)
			}
		})
	}
	withDialsOf400ms(t, func(r *rig) { // 1 ms before the deadline it is in time
		r.srv.Script(scripted.After(599*ms, scripted.Grant(7)))
		if res := r.acquire(r.ctx, "k", client.Wait(sec)); res.err != nil {
			t.Fatal(res.err)
		}
	})
}

func TestClient_2_7_WithoutAReplyTheAttemptIsCancelled(t *testing.T) {
	for name, order := range map[string]scripted.Order{
		"silent":       scripted.Silent(),
		"far too late": scripted.After(1851*ms, scripted.Timeout()),
	} {
		t.Run(name, func(t *testing.T) {
			withDialsOf400ms(t, func(r *rig) {
				r.srv.Script(order)
				ch := r.startAcquire(r.ctx, "k", client.Wait(sec))
				r.sleepUntil(graceEndsAt - 1)
				wantStillBlocked(t, ch)
				r.wantOpenConns(1)
				res := <-ch
				wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
				wantDuration(t, res.returnedAt, graceEndsAt)
				r.wantCancelled()
				r.mustAcquire("next") // the server has answered the cancel, so the session stays (§7.3)
				r.wantTotalConns(1)
			})
		})
	}
	t.Run("at most 1.25 s past the deadline", func(t *testing.T) {
		for late, want := range map[time.Duration]time.Duration{0: 5250 * ms, ms: 6250 * ms, 999 * ms: 6250 * ms} {
			inVirtualTime(t, func(cfg *client.Config) { cfg.DialContext = delayDials(late, cfg.DialContext) }, func(r *rig) {
				r.srv.Otherwise(scripted.Silent())
				wantDuration(t, r.acquire(r.ctx, "k", client.Wait(5*sec)).returnedAt, want)
			})
		}
	})
	t.Run("a dead session closes, and the other lives on", func(t *testing.T) {
		inVirtualTime(t, func(cfg *client.Config) { cfg.Sessions = 2 }, func(r *rig) {
			r.srv.Script(scripted.Hang())
			mute := r.startAcquire(r.ctx, "mute", client.Wait(2*sec))
			r.sleepUntil(sec)
			holder := r.mustAcquire("k", client.Lease(100*sec))
			r.wantOpenConns(2)
			waits := r.startAcquire(r.ctx, "k", client.Wait(100*sec)) // on the session with the fewest calls
			wantError(t, (<-mute).err, client.ErrIndeterminate, client.ClassIndeterminate)
			r.sleepUntil(4 * sec) // the cancel is overdue too
			if n := r.client.Stats().Sessions; n != 1 {
				t.Fatalf("%d sessions are open, want 1", n)
			}
			wantStillBlocked(t, waits)
			if err := holder.Release(r.ctx); err != nil {
				t.Fatal(err)
			}
			if res := wantReturned(t, waits); res.err != nil {
				t.Fatal(res.err)
			}
		})
	})
}

func TestClient_2_7_ABrokenConnectionIsIndeterminateAtOnce(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(scripted.Silent())
		ch := r.startAcquire(r.ctx, "k", client.Wait(60*sec))
		r.sleepUntil(3 * sec)
		r.srv.Conns()[0].Cut()
		res := wantReturned(t, ch)
		wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
		wantDuration(t, res.returnedAt, 3*sec)
	})
}

// Cancelling a waiting acquire removes its waiter at the server, and the session stays (§7.3).
func TestClient_2_7_CancellingTheLastCallRemovesItsWaiter(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.mustAcquire("k", client.Lease(100*sec))
		reason := errors.New("the caller has a reason")
		ctx, cancel := context.WithCancelCause(r.ctx)
		ch := r.startAcquire(ctx, "k", client.Wait(60*sec))
		r.sleepUntil(2 * sec)
		if n := r.srv.Waiting("k"); n != 1 {
			t.Fatalf("%d waiters", n)
		}
		cancel(reason)
		res := wantReturned(t, ch)
		wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
		wantError(t, res.err, context.Canceled, client.ClassIndeterminate)
		wantError(t, res.err, reason, client.ClassIndeterminate)
		wantDuration(t, res.returnedAt, 2*sec)
		r.wantOpenConns(1)
		if n := r.srv.Waiting("k"); n != 0 {
			t.Fatalf("%d waiters are left at the server", n)
		}
	})
	t.Run("the last of several abandons too", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.mustAcquire("k", client.Lease(100*sec))
			ctx, cancel := context.WithCancel(r.ctx)
			one, two := r.startAcquire(ctx, "k", client.Wait(60*sec)), r.startAcquire(ctx, "k", client.Wait(60*sec))
			r.wantOpenConns(1)
			cancel()
			wantReturned(t, one)
			wantReturned(t, two)
			if n := r.srv.Waiting("k"); n != 0 {
				t.Fatalf("%d waiters are left at the server", n)
			}
		})
	})
}

func TestClient_2_7_CancellationAmongOthersKeepsTheSession(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(
			scripted.After(5*sec, scripted.Grant(7)),    // abandoned, then granted
			scripted.After(6*sec, scripted.Timeout()),   // abandoned, then timed out
			scripted.After(90*sec, scripted.Grant(9)),   // abandoned, granted long after it was due
			scripted.After(100*sec, scripted.Grant(11)), // another caller's acquire, which is not abandoned
		)
		ctx, cancel := context.WithCancel(r.ctx)
		var left []<-chan callResult
		for _, key := range []string{"a", "b", "c"} {
			left = append(left, r.startAcquire(ctx, key, client.Wait(10*sec)))
			r.sleepUntil(0)
		}
		others := r.startAcquire(r.ctx, "d", client.Wait(200*sec))
		r.sleepUntil(sec)
		cancel()
		for _, ch := range left {
			res := wantReturned(t, ch)
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, sec)
		}
		st := r.client.Stats()
		if st.Abandoned != 3 {
			t.Fatalf("after the cancellation, %d acquires are abandoned, want 3", st.Abandoned)
		}
		if st.InFlight != 1 {
			t.Fatalf("after the cancellation, %d calls are in flight, want 1", st.InFlight)
		}
		r.sleepUntil(5*sec - 1)
		if got := r.receivedReleases(); len(got) != 0 {
			t.Fatalf("released %v", got)
		}
		r.sleepUntil(5 * sec) // at once
		if got := r.receivedReleases(); len(got) != 1 || got[0] != "a=7" {
			t.Fatalf("released %v, want a=7", got)
		}
		r.sleepUntil(90 * sec)
		if got := r.receivedReleases(); len(got) != 2 || got[1] != "c=9" {
			t.Fatalf("released %v, want c=9", got)
		}
		r.wantOpenConns(1)
		st = r.client.Stats()
		if st.Abandoned != 0 {
			t.Fatalf("after their replies, %d acquires still count as abandoned, want 0", st.Abandoned)
		}
		if st.CompensationsSent != 2 {
			t.Fatalf("%d compensating releases were sent, want 2, one for each late grant", st.CompensationsSent)
		}
		res := <-others
		if res.err != nil || res.ticket.Token() != 11 {
			t.Fatalf("the patient one got %v", res.err)
		}
	})
}

func TestClient_2_8_AGrantHandledTooLateIsReleased(t *testing.T) {
	for _, tc := range []struct {
		left time.Duration
		ok   bool
	}{{1, true}, {0, false}, {-1, false}} {
		inVirtualTime(t, nil, func(r *rig) {
			r.mustAcquire("other") // opens a session
			ticket, err := r.client.IssueTicket("k", 7, sec, tc.left, 30*sec, 0)
			if tc.ok {
				if err != nil || ticket.Token() != 7 {
					t.Fatalf("got ticket %v and error %v, want a ticket with token 7", ticket, err)
				}
				return
			}
			wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
			if got := r.receivedReleases(); len(got) != 1 || got[0] != "k=7" {
				t.Fatalf("released %v, want k=7", got)
			}
			r.wantOpenConns(1)
		})
	}
	t.Run("the context has ended", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Grant(7))
			res := r.acquire(&cancelAfterErrCalls{r.ctx, 1}, "k")
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantError(t, res.err, context.Canceled, client.ClassIndeterminate)
			if got := r.receivedReleases(); len(got) != 1 || got[0] != "k=7" {
				t.Fatalf("released %v, want k=7", got)
			}
		})
	})
}

func TestClient_2_10_TheMinWorkBudgetAgainstWhatIsCertainlyLeft(t *testing.T) {
	for _, tc := range []struct {
		age, budget time.Duration
		ok          bool
	}{
		{0, 10 * sec, true},
		{1, 10 * sec, false},
		{4 * sec, 6 * sec, true},
		{4*sec + 1, 6 * sec, false},
		{10*sec - 1, 0, true},
		{10 * sec, 0, false}, // an expired lease fails even a budget of 0
	} {
		inVirtualTime(t, nil, func(r *rig) {
			r.mustAcquire("other")
			ticket, err := r.client.IssueTicket("k", 7, tc.age, 60*sec, 10*sec, tc.budget)
			if tc.ok {
				if err != nil {
					t.Fatal(err)
				}
				if got := ticket.Deadline().Sub(r.start); got != 10*sec-tc.age {
					t.Fatalf("the ticket ends %v from now", got)
				}
				return
			}
			wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
			var short client.InsufficientLeaseError
			want := client.InsufficientLeaseError{Lease: 10 * sec, Budget: tc.budget, Left: max(0, 10*sec-tc.age)}
			if !errors.As(err, &short) || short != want {
				t.Fatalf("error is %v, want %v", err, want)
			}
			if got := r.receivedReleases(); len(got) != 1 || got[0] != "k=7" {
				t.Fatalf("released %v, want k=7", got)
			}
		})
	}
	inVirtualTime(t, nil, func(r *rig) { // the wait is not part of the lease
		r.srv.Script(scripted.After(20500*ms, scripted.Grant(7)))
		ticket, err := r.client.Acquire(r.ctx, "k", 9*sec, client.Lease(10*sec))
		if err != nil {
			t.Fatal(err)
		}
		if got := ticket.Deadline().Sub(r.start); got != 30*sec {
			t.Fatalf("the ticket ends after %v", got)
		}
		if f := r.receivedFrames(codec.OpAcquire)[0]; f.Lease != 10 {
			t.Fatalf("lease %d", f.Lease)
		}
	})
}
