package client_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

func TestClient_3_1_AReleaseIsSentAgainOverANewSession(t *testing.T) {
	for name, order := range map[string]scripted.Order{
		"cut after the frame":  scripted.CutAfter(),
		"cut inside the frame": scripted.CutInside(4),
		"cut inside the reply": scripted.CutReply(3, scripted.Honest()),
		"L":                    scripted.Then(scripted.Leader("b:1"), scripted.End()),
		"M":                    scripted.Moved("b:1"),
		"E not_active":         scripted.Error("not_active"),
		"E bad_key":            scripted.Error("bad_key"),
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.Script(scripted.Grant(7), order)
				r.srv.Otherwise(scripted.Released())
				r.srvB.Otherwise(scripted.Released())
				ticket := r.mustAcquire("k")
				if err := ticket.Release(r.ctx); err != nil {
					t.Fatal(err)
				}
				if r.elapsed() > 100*ms {
					t.Fatalf("it took %v", r.elapsed())
				}
			})
		})
	}
}

// Releases are sent before acquires that were made earlier: they free keys.
func TestClient_3_1_ReleasesGoFirst(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ticket := r.mustAcquire("k")
		r.srv.RefuseDials(2)
		r.srv.Conns()[0].Cut()
		r.wantOpenConns(0)
		acquire := r.startAcquire(r.ctx, "k", client.Wait(0))
		r.sleepUntil(0)
		release := r.startRelease(r.ctx, ticket)
		if res := <-acquire; res.err != nil {
			t.Error(res.err)
		}
		if res := <-release; res.err != nil {
			t.Error(res.err)
		}
	})
}

// A release gives up as indeterminate after 5 s in total, including its resends and reconnects.
func TestClient_3_1_AReleaseTimesOutAfterFiveSecondsInTotal(t *testing.T) {
	for name, silence := range map[string]struct {
		order  scripted.Order
		copies int
	}{
		"dead connections": {scripted.Hang(), 3},   // after 0, 1 and 3 s (§3.4)
		"a stuck disk":     {scripted.Silent(), 1}, // the pings are answered (§7.8)
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.Otherwise(onlyForOp(codec.OpRelease, silence.order))
				r.mustAcquire("other", client.Lease(sec)) // opens a session
				r.sleepUntil(2 * sec)                     // the client holds nothing, so only the release makes it reconnect
				wantError(t, r.client.Release(r.ctx, "k", 7), client.ErrIndeterminate, client.ClassIndeterminate)
				wantDuration(t, r.elapsed(), 7*sec)
				if n := len(r.receivedReleases()); n != silence.copies {
					t.Fatalf("it was sent %d times, want %d", n, silence.copies)
				}
			})
		})
	}
	t.Run("reconnects and retries included", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Grant(7))
			ticket := r.mustAcquire("k")
			r.srv.Otherwise(scripted.After(2*sec, scripted.Error("not_active")))
			r.srv.RefuseDials(2)
			r.srv.Conns()[0].Cut()
			res := <-r.startRelease(r.ctx, ticket)
			wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, res.returnedAt, 5*sec)
			if n := len(r.receivedReleases()); n != 3 {
				t.Fatalf("it was sent %d times", n)
			}
		})
	})
	t.Run("a server that breaks every connection is not flooded", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			var sent atomic.Int32
			r.srv.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
				if sent.Add(1) > 100 { // so that the test ends
					return scripted.Silent()
				}
				return scripted.CutAfter()
			}))
			wantError(t, r.client.Release(r.ctx, "k", 7), client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, r.elapsed(), 5*sec)
			if n := sent.Load(); n > 20 {
				t.Fatalf("it was sent %d times, want at most 20", n)
			}
		})
	})
	t.Run("never sent", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.RefuseDials(math.MaxInt16)
			err := r.client.Release(r.ctx, "k", 7)
			wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantError(t, err, client.ErrUnavailable, client.ClassIndeterminate)
			wantError(t, err, scripted.ErrRefused, client.ClassIndeterminate)
			wantDuration(t, r.elapsed(), 5*sec)
		})
	})
	t.Run("a session on which others wait is kept", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Honest(), scripted.After(5*sec, scripted.Grant(8)), scripted.Hang())
			ticket := r.mustAcquire("k")
			other := r.startAcquire(r.ctx, "other")
			r.sleepUntil(0)
			res := <-r.startRelease(r.ctx, ticket)
			if res.err != nil {
				t.Fatal(res.err)
			}
			wantWithinBackoffOf(t, res.returnedAt, sec)
			r.wantOpenConns(2)
			if res := <-other; res.err != nil {
				t.Fatal(res.err)
			}
		})
	})
}

// A release succeeds while the lease lasts. After the expiry, or with token 0, it fails with ErrNotHeld.
func TestClient_3_2_AReleaseSucceedsOrReportsNotHeld(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		if err := r.mustAcquire("k").Release(r.ctx); err != nil {
			t.Fatal(err)
		}
		ticket := r.mustAcquire("k", client.Lease(sec))
		r.sleepUntil(2 * sec)
		err := ticket.Release(r.ctx)
		wantError(t, err, client.ErrNotHeld, client.ClassNotGranted)
		var call *client.CallError
		if !errors.As(err, &call) {
			t.Fatalf("error is %v, want a CallError", err)
		}
		if call.Retried {
			t.Fatal("the error's Retried is true, want false for a release that was sent once")
		}
		if call.Op != "release" {
			t.Fatalf("the error's Op is %q, want %q", call.Op, "release")
		}
		if call.Key != "k" {
			t.Fatalf("the error's Key is %q, want %q", call.Key, "k")
		}
		wantError(t, r.client.Release(r.ctx, "k", 0), client.ErrNotHeld, client.ClassNotGranted)
	})
}

func TestClient_3_2_NotHeldAfterAnUnseenReplySaysSo(t *testing.T) {
	for _, next := range [][]scripted.Order{nil, {scripted.Error("no_leader")}} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Honest(), scripted.CutReply(0, scripted.Honest())) // the key is released, but the reply is lost
			r.srv.Script(next...)
			err := r.client.Release(r.ctx, "k", r.mustAcquire("k").Token())
			wantError(t, err, client.ErrNotHeld, client.ClassNotGranted)
			var call *client.CallError
			if !errors.As(err, &call) {
				t.Fatalf("error is %v, want a CallError", err)
			}
			if !call.Retried {
				t.Fatal("the error's Retried is false, want true for a release that was resent")
			}
			if want := "sent more than once"; !strings.Contains(err.Error(), want) {
				t.Fatalf("error is %q, want it to contain %q", err, want)
			}
		})
	}
	for _, tc := range []struct {
		lease time.Duration
		sure  bool // the lease has not ended when N comes
	}{{2 * sec, true}, {sec, false}} {
		inVirtualTime(t, nil, func(r *rig) { // a ticket knows its lease
			r.srv.Script(scripted.Honest(), executeAndHang())
			ticket := r.mustAcquire("k", client.Lease(tc.lease))
			err := ticket.Release(r.ctx)
			wantWithinBackoffOf(t, r.elapsed(), sec) // the release was resent
			if tc.sure && err != nil {
				t.Fatal(err)
			}
			if !tc.sure {
				wantError(t, err, client.ErrNotHeld, client.ClassNotGranted)
			}
		})
	}
	inVirtualTime(t, nil, func(r *rig) { // and not after one that was certainly not executed
		r.srv.Script(scripted.Grant(7), scripted.Error("no_leader"))
		r.srv.Otherwise(scripted.NotHeld())
		err := r.mustAcquire("k").Release(r.ctx)
		wantError(t, err, client.ErrNotHeld, client.ClassNotGranted)
		if unwanted := "sent more than once"; strings.Contains(err.Error(), unwanted) {
			t.Fatalf("error is %q, want it without %q, because the first release was not executed", err, unwanted)
		}
	})
}

func TestClient_3_2_RepliesAreMatchedByTokenAndKey(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.Reorder(
			scripted.Released(), scripted.NotHeld(), scripted.Released(), scripted.NotHeld(),
		)...)
		var calls []<-chan error
		for _, key := range []string{"a", "b", "c", "d"} { // the same token on several keys
			ch := make(chan error, 1)
			go func() { ch <- r.client.Release(r.ctx, key, 7) }()
			calls = append(calls, ch)
			r.sleepUntil(0)
		}
		for i, ch := range calls {
			err := wantReturned(t, ch)
			if got := errors.Is(err, client.ErrNotHeld); got != (i%2 == 1) || (err != nil) != got {
				t.Fatalf("release %d: %v", i, err)
			}
		}
	})
	inVirtualTime(t, nil, func(r *rig) { // twice the same: one answer each
		ticket := r.mustAcquire("k")
		errs := make(chan error, 3)
		for range 3 {
			go func() { errs <- r.client.Release(r.ctx, "k", ticket.Token()) }()
		}
		good := 0
		for range 3 {
			if err := <-errs; err == nil {
				good++
			} else {
				wantError(t, err, client.ErrNotHeld, client.ClassNotGranted)
			}
		}
		if good != 1 {
			t.Fatalf("%d of 3 releases did it", good)
		}
	})
}

func TestClient_3_3_CompensationsAreBoundedAndTheDroppedAreVisible(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.HangDials(math.MaxInt8)
		for i := range client.MaxCompensations + 10 {
			_, err := r.client.IssueTicket(fmt.Sprint("k", i), 7, 0, 0, sec, 0) // late, so it is released
			wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
		}
		st := r.client.Stats()
		if st.CompensationsQueued != client.MaxCompensations {
			t.Fatalf("%d compensating releases are queued, want the limit of %d", st.CompensationsQueued, client.MaxCompensations)
		}
		if st.CompensationsDropped != 10 {
			t.Fatalf("%d compensating releases were dropped, want the 10 above the limit", st.CompensationsDropped)
		}
		if st.CompensationsSent != 0 {
			t.Fatalf("%d compensating releases were sent without a connection, want 0", st.CompensationsSent)
		}
		r.sleepUntil(5*sec - 1)
		if got := r.client.Stats().CompensationsQueued; got != client.MaxCompensations {
			t.Fatalf("just before their timeout, %d compensating releases are queued, want %d", got, client.MaxCompensations)
		}
		r.sleepUntil(5 * sec) // the timeout counts from when the releases were queued
		st = r.client.Stats()
		if st.CompensationsQueued != 0 {
			t.Fatalf("at their timeout, %d compensating releases are queued, want 0", st.CompensationsQueued)
		}
		if st.CompensationsDropped != client.MaxCompensations+10 {
			t.Fatalf("at their timeout, %d compensating releases were dropped, want all %d", st.CompensationsDropped, client.MaxCompensations+10)
		}
	})
	inVirtualTime(t, nil, func(r *rig) { // one that is unanswered still counts
		r.srv.Otherwise(scripted.Silent())
		for i := range 2 * client.MaxCompensations {
			_, _ = r.client.IssueTicket(fmt.Sprint("k", i), 7, 0, 0, sec, 0)
		}
		r.sleepUntil(sec)
		st := r.client.Stats()
		if st.CompensationsSent != client.MaxCompensations {
			t.Fatalf("%d compensating releases were sent to a silent server, want the limit of %d", st.CompensationsSent, client.MaxCompensations)
		}
		if st.CompensationsDropped != client.MaxCompensations {
			t.Fatalf("%d compensating releases were dropped, want the %d above the limit", st.CompensationsDropped, client.MaxCompensations)
		}
		if st.CompensationsQueued != 0 {
			t.Fatalf("%d compensating releases are queued, want 0", st.CompensationsQueued)
		}
		if n := len(r.receivedFrames(codec.OpRelease)); n != client.MaxCompensations {
			t.Fatalf("%d releases arrived", n)
		}
		r.sleepUntil(6 * sec) // given up: there is room again
		_, _ = r.client.IssueTicket("k", 8, 0, 0, sec, 0)
		r.sleepUntil(7 * sec)
		if got := r.client.Stats().CompensationsSent; got != client.MaxCompensations+1 {
			t.Fatalf("%d compensating releases were sent, want %d: one more after the others timed out", got, client.MaxCompensations+1)
		}
	})
	inVirtualTime(t, nil, func(r *rig) { // retried like any release, counted once
		r.srv.Script(scripted.CutAfter())
		_, _ = r.client.IssueTicket("k", 7, 0, 0, sec, 0)
		r.sleepUntil(sec)
		if got := r.receivedReleases(); len(got) != 2 || got[0] != "k=7" || got[1] != "k=7" {
			t.Fatalf("released %v", got)
		}
		st := r.client.Stats()
		if st.CompensationsSent != 1 {
			t.Fatalf("a resent compensating release counts as %d sent, want 1", st.CompensationsSent)
		}
		if st.CompensationsQueued != 0 {
			t.Fatalf("%d compensating releases are queued, want 0", st.CompensationsQueued)
		}
	})
}

// Callers have their error after 5 s, and all their releases are resent, beyond the limit for grants that nobody got.
func TestClient_9_3_AllReleasesAreResent(t *testing.T) {
	const jobs = client.MaxCompensations + 10
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
			if r.elapsed() > sec && r.elapsed() < 20*sec {
				return scripted.Error("no_leader")
			}
			return scripted.Honest()
		}))
		for i := range jobs {
			go func() {
				err := r.client.Hold(r.ctx, fmt.Sprint("k", i), func(context.Context, *client.Ticket) error {
					time.Sleep(2*sec - r.elapsed())
					return nil
				})
				if !errors.As(err, new(*client.ReleaseError)) || r.elapsed() != 7*sec {
					r.Errorf("after %v: %v", r.elapsed(), err)
				}
			}()
		}
		r.sleepUntil(22 * sec)
		held := 0
		for i := range jobs {
			if r.srv.Held(fmt.Sprint("k", i)) != 0 {
				held++
			}
		}
		if held != 0 {
			r.Errorf("%d keys are held, want 0; %+v", held, r.client.Stats())
		}
	})
}

// The release of a ticket that renews goes on after its caller has the error, or has left. That of any other ticket ends
// after 5 s, and so does one that follows a keep.
func TestClient_9_3_TheReleaseOfARenewingTicketOutlastsAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		release  func(r *rig) error
		wantFree bool
	}{
		"acquire": {func(r *rig) error { return r.mustAcquire("k", client.AutoExtend()).Release(r.ctx) }, true},
		"a context that is done": {func(r *rig) error {
			ctx, cancel := context.WithCancel(r.ctx)
			cancel()
			return r.mustAcquire("k", client.AutoExtend()).Release(ctx)
		}, true},
		"plain acquire": {func(r *rig) error { return r.mustAcquire("k").Release(r.ctx) }, false},
		"after a keep": {func(r *rig) error {
			ticket := r.mustAcquire("k", client.AutoExtend())
			return errors.Join(ticket.Keep(r.ctx, time.Minute), ticket.Release(r.ctx))
		}, false},
	} {
		inVirtualTime(t, nil, func(r *rig) {
			r.answerWithErrorBetween("no_leader", 0, 7*sec, func(f scripted.Frame) bool { return f.Op == codec.OpRelease })
			if err := c.release(r); !errors.Is(err, client.ErrIndeterminate) || r.elapsed() > 5*sec {
				r.Errorf("%s: the release returns %v after %v, want ErrIndeterminate within 5s", name, err, r.elapsed())
			}
			r.sleepUntil(9 * sec)
			if free := r.srv.Held("k") == 0; free != c.wantFree {
				r.Errorf("%s: 2s after the outage, free is %v, want %v", name, free, c.wantFree)
			}
		})
	}
}

// Go's clock and timers stop while the machine is suspended, but the lease keeps running.
func TestClient_9_3_NoReleaseIsResentAfterASuspensionThatOutlastsTheLease(t *testing.T) {
	for suspended, wantReleased := range map[time.Duration]bool{10 * sec: true, 30 * sec: false} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpRelease && f.Key == "k" && r.elapsed() < 7*sec {
					return scripted.Error("no_leader")
				}
				return scripted.Honest()
			}))
			if err := r.client.Hold(r.ctx, "k", noWork); !errors.Is(err, client.ErrIndeterminate) {
				r.Fatalf("error is %v, want ErrIndeterminate", err)
			}
			r.sleepUntil(7 * sec)
			defer client.Suspend(suspended)()
			r.sleepUntil(10 * sec)
			if released := r.srv.Held("k") == 0; released != wantReleased {
				r.Errorf("suspended for %v: released is %v", suspended, released)
			}
		})
	}
}

func TestClient_5_AReleaseIsSentWhenTheContextIsDone(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ctx, cancel := context.WithCancel(r.ctx)
		ticket, err := r.client.Acquire(ctx, "k", 0)
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if err := ticket.Release(ctx); err != nil { // the reply may arrive before Release notices ctx
			wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantError(t, err, context.Canceled, client.ClassIndeterminate)
		}
		if got := r.receivedReleases(); len(got) != 1 {
			t.Fatalf("released %v", got)
		}
		if r.srv.Held("k") != 0 {
			t.Fatal("the key is still held")
		}
		if err := ticket.Release(ctx); err != nil { // known to be released meanwhile
			t.Fatal(err)
		}
		if got := r.receivedReleases(); len(got) != 1 {
			t.Fatalf("a second Release was sent: %v", got)
		}
	})
	inVirtualTime(t, nil, func(r *rig) { // ctx ends the waiting; the release keeps its 5 s
		ticket := r.mustAcquire("k")
		r.srv.RefuseDials(6)
		r.srv.Conns()[0].Cut()
		ctx, cancel := context.WithTimeout(r.ctx, 10*ms)
		defer cancel()
		res := <-r.startRelease(ctx, ticket)
		wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
		wantDuration(t, res.returnedAt, 10*ms)
		if r.srv.Held("k") == 0 {
			t.Fatal("it cannot have been sent yet")
		}
		r.sleepUntil(5 * sec)
		if r.srv.Held("k") != 0 {
			t.Fatal("the release was given up with its context")
		}
	})
}

func TestClient_5_ASecondRelease(t *testing.T) {
	t.Run("of a released ticket sends nothing", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			ticket := r.mustAcquire("k")
			for range 3 {
				if err := ticket.Release(r.ctx); err != nil {
					t.Fatal(err)
				}
			}
			if got := r.receivedReleases(); len(got) != 1 {
				t.Fatalf("released %v", got)
			}
		})
	})
	t.Run("of one that was not held says so again", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Grant(7), scripted.NotHeld())
			ticket := r.mustAcquire("k")
			for range 2 {
				wantError(t, ticket.Release(r.ctx), client.ErrNotHeld, client.ClassNotGranted)
			}
			if got := r.receivedReleases(); len(got) != 1 {
				t.Fatalf("released %v", got)
			}
		})
	})
	t.Run("of one that got no answer succeeds", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Honest(), scripted.CutReply(0, scripted.Honest()))
			ticket := r.mustAcquire("k")
			r.srv.Otherwise(scripted.Error("no_leader"))
			wantError(t, ticket.Release(r.ctx), client.ErrIndeterminate, client.ClassIndeterminate)
			r.srv.Otherwise(scripted.Honest())
			if err := ticket.Release(r.ctx); err != nil { // the server says N: it is released
				t.Fatal(err)
			}
		})
	})
	t.Run("joins one that is under way", func(t *testing.T) {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.Grant(7), scripted.After(900*ms, scripted.Released()))
			ticket := r.mustAcquire("k")
			one, two := r.startRelease(r.ctx, ticket), r.startRelease(r.ctx, ticket)
			ctx, cancel := context.WithTimeout(r.ctx, 500*ms)
			defer cancel()
			three := <-r.startRelease(ctx, ticket)
			wantError(t, three.err, client.ErrIndeterminate, client.ClassIndeterminate)
			wantDuration(t, three.returnedAt, 500*ms)
			for _, ch := range []<-chan callResult{one, two} {
				res := <-ch
				if res.err != nil {
					t.Fatal(res.err)
				}
				wantDuration(t, res.returnedAt, 900*ms)
			}
			if got := r.receivedReleases(); len(got) != 1 {
				t.Fatalf("released %v", got)
			}
		})
	})
}
