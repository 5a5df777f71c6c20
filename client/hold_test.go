package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// Hold waits through a lost connection, and renews the lease until cancelled work has
// returned.
func TestClient_8_HoldWaitsAndRenewsThroughALongJob(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Hold("k", 900*sec)
		time.AfterFunc(100*sec, func() { r.srv.Conns()[0].Cut() })
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		err := r.client.Hold(ctx, "k", func(ctx context.Context, ticket *client.Ticket) error {
			own, stop := ticket.Context(r.ctx)
			defer stop()
			wantDuration(r, r.elapsed(), 900*sec)
			cancel()
			time.Sleep(600 * sec)
			if ctx.Err() == nil || r.srv.Held("k") != ticket.Token() {
				r.Errorf("%v; held by %d", ctx.Err(), r.srv.Held("k"))
			}
			return own.Err()
		}, client.Wait(1200*sec))
		if err != nil || r.srv.Held("k") != 0 {
			r.Errorf("%v; held by %d", err, r.srv.Held("k"))
		}
	})
}

// Hold and Acquire send no acquire if MAX_HOLD is 0, or too short for Keep, even if the lease would cover that.
func TestClient_8_2_RefusedBeforeSending(t *testing.T) {
	for maxHold, keep := range map[time.Duration]time.Duration{0: 0, 10 * sec: 11 * sec, 100 * sec: 101 * sec} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.MaxHold(maxHold)
			for _, err := range []error{r.client.Hold(r.ctx, "k", noWork, client.Keep(keep)), r.acquire(r.ctx, "k", client.Keep(200*sec)).err} {
				wantError(r, err, client.ErrNoExtensions, client.ClassNotExecuted)
				if !strings.Contains(err.Error(), "MAX_HOLD") || len(r.srv.Frames()) > 0 {
					r.Errorf("%v, after %+v", err, r.srv.Frames())
				}
			}
			r.wantTotalConns(1)
		})
	}
}

// Inside a Hold, another Hold or Acquire of the same key fails with ErrNested, if either is exclusive.
func TestClient_8_3_ANestedHoldIsRefused(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		err := r.client.HoldSet(r.ctx, []string{"a", "b"}, func(ctx context.Context, _ *client.Ticket) error {
			return r.client.Hold(ctx, "read", func(ctx context.Context, _ *client.Ticket) error {
				wantError(r, r.client.Hold(ctx, "b", noWork), client.ErrNested, client.ClassNotExecuted)
				wantError(r, r.client.Hold(ctx, "read", noWork), client.ErrNested, client.ClassNotExecuted)
				wantDuration(r, r.elapsed(), 0)
				wantError(r, r.acquire(ctx, "a").err, client.ErrNested, client.ClassNotGranted)
				return r.client.Hold(ctx, "read", noWork, client.Shared())
			}, client.Shared())
		})
		if err != nil {
			r.Error(err)
		}
	})
}

// A Hold inside another of the same key is allowed on another server, or after the outer ticket is released.
func TestClient_8_3_AnInnerHoldThatCannotDeadlockIsAllowed(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srvB.MaxHold(time.Hour)
		elsewhere, err := client.New(client.Config{Addrs: []string{"b:1"}, DialContext: r.servers.DialContext})
		if err != nil {
			r.Fatal(err)
		}
		defer elsewhere.Close()
		err = r.client.Hold(r.ctx, "k", func(ctx context.Context, ticket *client.Ticket) error {
			return errors.Join(elsewhere.Hold(ctx, "k", noWork), ticket.Release(ctx), r.client.Hold(ctx, "k", noWork))
		})
		if err != nil {
			r.Error(err)
		}
	})
}

// In each of these cases, Hold fails after its first acquire and sends no second one.
func TestClient_8_4_AttemptsThatAreNotRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		first scripted.Order
		wait  time.Duration
		want  error
		class client.Class
	}{
		"the first is refused":        {scripted.Busy(), 30 * sec, client.ErrBusy, client.ClassNotGranted},
		"little of its lease is left": {scripted.After(3500*ms, scripted.Honest()), 0, client.ErrIndeterminate, client.ClassIndeterminate},
		"its cancel is unanswered":    {scripted.CutAfter(), 0, client.ErrIndeterminate, client.ClassIndeterminate},
	} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(c.first)
			r.srv.Otherwise(onlyForOp(codec.OpCancel, scripted.Silent()))
			wantError(r, r.client.Hold(r.ctx, "k", noWork, client.Wait(c.wait), client.Lease(4*sec)), c.want, c.class)
			if n := len(r.receivedFrames(codec.OpAcquire)); n != 1 {
				r.Errorf("%s: %d attempts", name, n)
			}
		})
	}
}

func TestClient_8_4_AnAttemptIsCancelledAfterBadRequest(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(onlyForOp(codec.OpAcquire, scripted.Error("bad_request")))
		wantError(r, r.client.Hold(r.ctx, "k", noWork, client.Wait(2*sec)), client.ErrIndeterminate, client.ClassIndeterminate)
		attempts, cancels := r.receivedFrames(codec.OpAcquire), r.receivedFrames(codec.OpCancel)
		if len(attempts) < 2 || len(cancels) == 0 || cancels[0].ID != attempts[0].ID {
			r.Errorf("the attempts are %v and the cancels %v, want several attempts and a cancel of the first", attempts, cancels)
		}
	})
}

func TestClient_8_4_ATimeoutIsPlainOnlyIfTheCancelIsConfirmed(t *testing.T) {
	for class, cancel := range map[client.Class]scripted.Order{client.ClassNotGranted: scripted.Honest(), client.ClassIndeterminate: scripted.Silent()} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Hold("k", time.Hour)
			r.srv.Script(scripted.CutAfter())
			var wasBusy atomic.Bool
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order { // the next attempt may precede the cancel
				if f.Op == codec.OpAcquire && !wasBusy.Swap(true) {
					return scripted.Busy()
				}
				return onlyForOp(codec.OpCancel, cancel)
			}))
			err := r.client.Hold(r.ctx, "k", noWork)
			if client.ClassOf(err) != class || errors.Is(err, client.ErrHeld) != (class == client.ClassNotGranted) || r.elapsed() < 30*sec {
				r.Errorf("after %v: %v, want %v", r.elapsed(), err, class)
			}
		})
	}
}

// Hold and Lead acquire with a lease of 30 s, and extend it to 250 s before the work starts. If MAX_HOLD leaves no room
// for that, they ask for 250 s at once.
func TestClient_8_5_AShortFirstLease(t *testing.T) {
	for maxHold, first := range map[time.Duration]uint8{time.Hour: 30, 250 * sec: 250} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.MaxHold(maxHold)
			work := func(_ context.Context, ticket *client.Ticket) error {
				wantDuration(r, time.Until(ticket.Deadline()), 249500*ms)
				return nil
			}
			err := errors.Join(r.client.Hold(r.ctx, "k", work, client.Lease(250*sec)), r.client.Lead(r.ctx, "k", work, client.Lease(250*sec)))
			if err != nil {
				r.Fatalf("MAX_HOLD %v: Hold or Lead has failed: %v", maxHold, err)
			}
			sent := r.receivedFrames(codec.OpAcquire)
			for i, call := range []string{"Hold", "Lead"} {
				if sent[i].Lease != first {
					r.Errorf("MAX_HOLD %v: the first lease of %s is %d s, want %d s", maxHold, call, sent[i].Lease, first)
				}
			}
		})
	}
}

func TestClient_8_5_AFirstLeaseThatIsNotExtendedIsReleased(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(onlyForOp(codec.OpExtend, scripted.NotHeld()))
		if res := r.acquire(r.ctx, "k", client.Lease(250*sec), client.ShortFirstLease()); res.err == nil || len(r.receivedReleases()) != 1 {
			r.Errorf("%v; released %v", res.err, r.receivedReleases())
		}
	})
}

func TestClient_9_3_ALostLockFailsHold(t *testing.T) {
	for reason, at := range map[string]time.Duration{"MAX_HOLD of 1h": time.Hour, "was freed": 11 * sec} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.MaxHold(time.Hour)
			var cause error
			err := r.client.Hold(r.ctx, "k", func(ctx context.Context, ticket *client.Ticket) error {
				if reason == "was freed" {
					_ = r.client.Release(ctx, "k", ticket.Token())
				}
				<-ctx.Done()
				cause = context.Cause(ctx)
				return nil
			})
			for what, err := range map[string]error{"Hold's error": err, "the context's cause": cause} {
				if !errors.Is(err, client.ErrLeaseExpired) {
					r.Fatalf("%s: %s is %v, want ErrLeaseExpired", reason, what, err)
				}
				if !strings.Contains(err.Error(), reason) {
					r.Errorf("%s is %q, want it to contain %q", what, err, reason)
				}
			}
			if took := r.elapsed(); took < at-2*sec || took >= at {
				r.Errorf("%s: Hold returned after %v, want within the 2 s before %v", reason, took, at)
			}
		})
	}
}

// Close does not wait for work whose context is not cancelled. That work runs until shortly before its lease expires.
func TestClient_9_5_CloseDoesNotWaitForOtherWork(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		_ = r.client.Hold(r.ctx, "k", func(ctx context.Context, _ *client.Ticket) error {
			r.client.Close()
			wantDuration(r, r.elapsed(), 0)
			<-ctx.Done()
			wantDuration(r, r.elapsed(), 29500*ms)
			return nil
		})
	})
}

func TestClient_9_5_CloseWaitsForCancelledWork(t *testing.T) {
	for takes, released := range map[time.Duration]bool{900 * ms: true, 2 * sec: false} {
		inVirtualTime(t, nil, func(r *rig) {
			ctx, cancel := context.WithCancel(r.ctx)
			work := func(ctx context.Context, _ *client.Ticket) error {
				<-ctx.Done()
				time.Sleep(takes)
				return nil
			}
			go r.client.Lead(ctx, "lead", work)
			go r.client.Hold(ctx, "hold", work)
			r.sleepUntil(5 * sec)
			cancel()
			r.client.Close()
			wantDuration(r, r.elapsed(), 5*sec+min(takes, sec))
			if got := r.receivedReleases(); len(got) != map[bool]int{true: 2}[released] {
				r.Errorf("work of %v: released %v", takes, got)
			}
			time.Sleep(takes)
		})
	}
}

func TestClient_9_6_APanicReleases(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		defer func() {
			if recover() == nil || r.srv.Held("k") != 0 {
				r.Errorf("held by %d", r.srv.Held("k"))
			}
		}()
		_ = r.client.Hold(r.ctx, "k", func(context.Context, *client.Ticket) error { panic("work") }, client.Keep(600*sec))
	})
}

// The error for a duration that is out of range says what to use instead.
func TestClient_1_RangeErrorsSayWhatToUseInstead(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		withBudget := func(budget time.Duration) error {
			_, err := r.client.Acquire(r.ctx, "k", budget)
			return err
		}
		for want, err := range map[string]error{
			"LongWait":           r.acquire(r.ctx, "k", client.Wait(600*sec)).err,
			"use Hold":           withBudget(600 * sec),
			"use a longer lease": withBudget(31 * sec),
		} {
			if !strings.Contains(fmt.Sprint(err), want) {
				r.Errorf("%v, want %q", err, want)
			}
		}
	})
}

// When Hold refuses a call, the error says what is wrong or how to fix it.
func TestClient_8_HoldExplainsItsRefusals(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(0)
		for want, err := range map[string]error{
			"set it, such as MAX_HOLD=24h":         r.client.Hold(r.ctx, "k", noWork),
			"client.Key makes a key of any text":   r.client.Hold(r.ctx, "Jane Doe", noWork),
			"given twice (certainly not executed)": r.client.HoldSet(r.ctx, []string{"k", "k"}, noWork),
		} {
			if !strings.HasSuffix(fmt.Sprint(err), want) || client.ClassOf(err) != client.ClassNotExecuted {
				r.Errorf("%v, want %q", err, want)
			}
		}
	})
}

// Key escapes text as the vectors of all clients say, and also escapes invalid UTF-8.
func TestClient_10_AnyTextAsAKey(t *testing.T) {
	var vectors struct {
		Keys []struct{ Text, Key string } `json:"text_keys"`
	}
	file, _ := os.ReadFile("../clients/vectors.json")
	if err := json.Unmarshal(file, &vectors); err != nil || len(vectors.Keys) == 0 {
		t.Fatalf("read %d text keys with error %v, want at least one and no error", len(vectors.Keys), err)
	}
	for _, v := range append(vectors.Keys, struct{ Text, Key string }{"a\xff\xed\xa0\x80", "a%FF%ED%A0%80"}) {
		if got := client.Key(v.Text); got != v.Key {
			t.Errorf("%q: %q, want %q", v.Text, got, v.Key)
		}
	}
}

// A snapshot of a process whose client is unused must contain no id, or all its copies would share it.
func TestClient_7_1_TheIDIsDrawnAtTheFirstConnection(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.MaxHold(time.Hour)
		ids := [][16]byte{r.client.ID()}
		for i := range 2 {
			if err := r.client.Hold(r.ctx, "k", noWork); err != nil {
				r.Fatal(err)
			}
			ids = append(ids, r.client.ID())
			r.srv.Conns()[i].Cut()
		}
		if ids[0] != [16]byte{} || ids[1] == ids[0] || ids[2] != ids[1] {
			r.Errorf("the id when unused, connected and reconnected: %x", ids)
		}
	})
}

// The kernels of two clones of a running virtual machine can return the same random bytes.
func TestClient_7_1_ClonesGetDifferentIDs(t *testing.T) {
	var ids [2][16]byte
	for i := range ids {
		cryptotest.SetGlobalRandom(t, 1)
		inVirtualTime(t, nil, func(r *rig) {
			time.Sleep(time.Duration(i) * time.Nanosecond)
			ids[i] = r.client.DrawID()
		})
	}
	if ids[0] == ids[1] {
		t.Errorf("both clones have the id %x", ids[0])
	}
}

func TestClient_8_5_TheFullLeaseCountsFromItsRequest(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		lateReply := scripted.Then(scripted.Hold(scripted.Honest()), scripted.After(700*ms, scripted.Flush(scripted.Silent())))
		r.srv.Otherwise(onlyForOp(codec.OpExtend, lateReply))
		ticket := r.mustAcquire("k", client.Lease(250*sec), client.ShortFirstLease())
		wantDuration(r, time.Until(ticket.Deadline()), 250*sec-700*ms)
	})
}
