package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// The conformance kit plays the rules for jobs. These tests cover what only Go has.

type work = func(context.Context, *client.Ticket) error

// keepingForms returns each call that runs work under the key k, and takes the option Keep.
func (r *rig) keepingForms() map[string]func(context.Context, work, ...client.Option) error {
	set := []string{"k", "other"}
	return map[string]func(context.Context, work, ...client.Option) error{
		"Hold": func(ctx context.Context, w work, o ...client.Option) error { return r.client.Hold(ctx, "k", w, o...) },
		"HoldSet": func(ctx context.Context, w work, o ...client.Option) error {
			return r.client.HoldSet(ctx, set, w, o...)
		},
	}
}

// forEachKeepingForm runs f once for each form, with a new server.
func forEachKeepingForm(t *testing.T, f func(r *rig, call func(context.Context, work, ...client.Option) error)) {
	for name := range new(rig).keepingForms() {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, nil, func(r *rig) { f(r, r.keepingForms()[name]) })
		})
	}
}

func (r *rig) wantLocked(want bool) {
	r.Helper()
	if locked := r.srv.Held("k") != 0; locked != want {
		r.Errorf("the key is locked: %v, want %v", locked, want)
	}
}

func TestWorkPastItsDeadlineIsNotKept(t *testing.T) {
	forEachKeepingForm(t, func(r *rig, call func(context.Context, work, ...client.Option) error) {
		cause := errors.New("the night is over")
		ctx, cancel := context.WithTimeoutCause(r.ctx, 5*sec, cause)
		defer cancel()
		err := call(ctx, func(ctx context.Context, _ *client.Ticket) error {
			<-ctx.Done()
			return nil
		}, client.Keep(time.Minute))
		if !errors.Is(err, cause) || !errors.Is(err, context.DeadlineExceeded) {
			r.Errorf("error is %v, want one that matches the context's error and its cause", err)
		}
		r.wantLocked(false)
	})
}

func TestJobDoesNotReleaseBehindAKeepInFlight(t *testing.T) {
	forEachKeepingForm(t, func(r *rig, call func(context.Context, work, ...client.Option) error) {
		r.srv.Otherwise(onlyForOp(codec.OpExtend, scripted.After(sec/10, scripted.Honest())))
		kept := make(chan error, 1)
		err := call(r.ctx, func(_ context.Context, ticket *client.Ticket) error {
			go func() { kept <- ticket.Keep(r.ctx, time.Minute) }()
			synctest.Wait()
			return nil
		})
		if err = errors.Join(err, <-kept); err != nil {
			r.Error(err)
		}
		r.wantLocked(true)
	})
}

func TestExpiryAfterADoubtfulKeepFailsTheJobButLeavesTheKey(t *testing.T) {
	forEachKeepingForm(t, func(r *rig, call func(context.Context, work, ...client.Option) error) {
		r.srv.Otherwise(onlyForOp(codec.OpExtend, scripted.CutReply(0, scripted.Honest())))
		err := call(r.ctx, func(ctx context.Context, ticket *client.Ticket) error {
			wantError(r, ticket.Keep(r.ctx, 10*time.Minute), client.ErrIndeterminate, client.ClassIndeterminate)
			<-ctx.Done()
			return nil
		})
		if !errors.Is(err, client.ErrLeaseExpired) && !errors.Is(err, client.ErrNotHeld) {
			r.Errorf("error is %v, want one that reports the loss", err)
		}
		r.wantLocked(true)
	})
}

func TestKeepWithoutAUnitIsRefused(t *testing.T) {
	forEachKeepingForm(t, func(r *rig, call func(context.Context, work, ...client.Option) error) {
		for _, d := range []time.Duration{1, 600, time.Millisecond - 1} {
			err := call(r.ctx, noWork, client.Keep(d))
			if bad, ok := errors.AsType[*client.UnsupportedDurationError](err); !ok || bad.Field != "keep" {
				r.Errorf("with Keep(%v), the error is %v, want a refusal of the keep", d, err)
			}
		}
		r.wantTotalConns(0)
		keepBriefly := func(ctx context.Context, ticket *client.Ticket) error { return ticket.Keep(ctx, 600) }
		if err := errors.Join(call(r.ctx, noWork, client.Keep(0)), call(r.ctx, noWork, client.Keep(time.Millisecond)), call(r.ctx, keepBriefly, client.Wait(5*sec))); err != nil {
			r.Errorf("a keep of 0, of 1 ms, or by the ticket has failed: %v", err)
		}
	})
}

func TestAcquireRefusesAWaitThatRoundsUpToTheKeepTime(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		for _, wait := range []client.Option{client.Wait(9*sec + 1), client.LongWait(10 * sec)} {
			_, err := r.client.Acquire(r.ctx, "k", 0, wait, client.Keep(10*sec))
			if want := "a wait of 10s is not below the keep time of 10s"; !errors.Is(err, client.ErrNotExecuted) || !strings.Contains(err.Error(), want) {
				r.Errorf("error is %v, want %q, not executed", err, want)
			}
		}
		r.mustAcquire("k", client.Wait(9*sec), client.Keep(10*sec))
	})
}
