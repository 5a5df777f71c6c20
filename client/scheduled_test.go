package client_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// The conformance kit plays the rules for scheduled jobs. These tests cover what only Go has, or what takes minutes.

func (r *rig) failBetween(from, to time.Duration) {
	r.answerWithErrorBetween("no_leader", from, to, func(scripted.Frame) bool { return true })
}

func (r *rig) lastFrame() scripted.Frame {
	frames := slices.DeleteFunc(r.srv.Frames(), func(f scripted.Frame) bool { return f.Key != "k" })
	return frames[len(frames)-1]
}

// gocron's locker renews and keeps, but has no option Keep, because it cannot tell a failure from a success.
func TestClient_13_1_WhichAcquireIsAJob(t *testing.T) {
	keep, renew := client.Keep(time.Minute), client.AutoExtend()
	for name, c := range map[string]struct {
		options []client.Option
		want    bool
	}{
		"keep and renewals": {[]client.Option{keep, renew}, true},
		"keep alone":        {[]client.Option{keep}, false},
		"renewals alone":    {[]client.Option{renew, client.LongWait(0)}, false},
		"rate limit":        {[]client.Option{keep, renew, client.Limit(1)}, false},
	} {
		inVirtualTime(t, nil, func(r *rig) {
			r.mustAcquire("connects")
			ticket := r.mustAcquire("k", c.options...)
			if got := r.lastFrame().Job; got != c.want {
				t.Errorf("%s: the flag job is %v, want %v", name, got, c.want)
			}
			if err := ticket.Keep(r.ctx, 0); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if got := r.lastFrame().Keep; got != c.want {
				t.Errorf("%s: the release is a keep of 0 s: %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestClient_13_3_AKeepOutlastsAnOutageWithinItsLease(t *testing.T) {
	for _, c := range []struct {
		keep, outage time.Duration
		wantFreeAt   time.Duration
		fails        bool
	}{
		{keep: 600 * sec, outage: 240 * sec, wantFreeAt: 600 * sec},
		{keep: 100 * sec, outage: 50 * sec, wantFreeAt: 100 * sec},
		{keep: 100 * sec, outage: 240 * sec, wantFreeAt: 240 * sec},
		{keep: sec, outage: 240 * sec, wantFreeAt: 240 * sec},
		{keep: 600 * sec, outage: 260 * sec, wantFreeAt: 250 * sec, fails: true},
		{keep: sec, outage: 260 * sec, wantFreeAt: 250 * sec, fails: true},
	} {
		inVirtualTime(t, nil, func(r *rig) {
			r.failBetween(sec, c.outage)
			_, err := r.client.TryHold(r.ctx, "k", func(context.Context, *client.Ticket) error {
				r.sleepUntil(2 * sec)
				return nil
			}, client.Lease(250*sec), client.Keep(c.keep))
			if (err != nil) != c.fails {
				t.Errorf("%+v: the error is %v", c, err)
			}
			if latest := min(c.outage, 250*sec) + 5*sec; r.elapsed() > latest {
				t.Errorf("%+v: the call has returned after %v, want at most %v", c, r.elapsed(), latest)
			}
			if !r.lastFrame().Keep {
				t.Errorf("%+v: the last request is %+v, want a keep", c, r.lastFrame())
			}
			if r.elapsed() < c.wantFreeAt {
				r.sleepUntil(c.wantFreeAt - ms)
				r.wantLocked(true)
			}
			r.sleepUntil(c.wantFreeAt + 2*sec)
			r.wantLocked(false)
		})
	}
}

// The keep was executed, but its reply is lost, and the key is free before the client reaches the server again.
func TestClient_13_3_AKeepThatHasRunOutInAnOutageIsNoLoss(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Otherwise(onlyForOp(codec.OpExtend, scripted.Then(
			scripted.Func(func(*scripted.Conn, scripted.Frame) { r.srv.RefuseDials(12) }), scripted.CutReply(0, scripted.Honest()))))
		if _, err := r.client.TryHold(r.ctx, "k", noWork, client.Keep(2*sec)); err != nil {
			t.Errorf("the error is %v, want none", err)
		}
		if r.elapsed() <= 2*sec {
			t.Errorf("the outage was over after %v, want it to outlast the keep time", r.elapsed())
		}
	})
}

// The manual tells work that finishes despite a cancellation to keep its key with a context that is never done.
func TestClient_13_3_TheWorksOwnKeepDoesNotHoldUpAShutdown(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.failBetween(sec, time.Hour)
		ctx, cancel := context.WithTimeout(r.ctx, 2*sec)
		defer cancel()
		_, _ = r.client.TryHold(ctx, "k", func(ctx context.Context, ticket *client.Ticket) error {
			<-ctx.Done()
			return ticket.Keep(context.WithoutCancel(ctx), time.Hour)
		}, client.Lease(250*sec), client.Keep(time.Hour))
		wantDuration(t, r.elapsed(), 17*sec)
	})
}

// The keep begins while a renewal is unanswered.
func TestClient_13_3_ARenewalDoesNotProlongAShutdown(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.failBetween(sec, time.Hour)
		ctx, cancel := context.WithTimeout(r.ctx, 12*sec)
		defer cancel()
		_, _ = r.client.TryHold(ctx, "k", func(context.Context, *client.Ticket) error {
			r.sleepUntil(11 * sec)
			return nil
		}, client.Lease(250*sec), client.Keep(time.Hour))
		if r.elapsed() > 27*sec {
			t.Errorf("the call has returned %v after its cancellation, want at most 15 s", r.elapsed()-12*sec)
		}
	})
}

func TestClient_13_3_TheContextOfAKeepEndsItsRounds(t *testing.T) {
	for _, keep := range []time.Duration{0, time.Hour} {
		inVirtualTime(t, nil, func(r *rig) {
			r.failBetween(sec, time.Hour)
			ctx, cancel := context.WithTimeout(r.ctx, 22*sec)
			defer cancel()
			ticket := r.mustAcquire("k", client.Lease(250*sec), client.Keep(time.Hour), client.AutoExtend())
			r.sleepUntil(2 * sec)
			if err := ticket.Keep(ctx, keep); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a keep of %v: the error is %v, want %v", keep, err, context.DeadlineExceeded)
			}
			wantDuration(t, r.elapsed(), 22*sec)
		})
	}
}

// Close waits a second for the requests in flight. The keep's round ends within that second.
func TestClient_13_3_NoRoundOfAKeepBeginsDuringClose(t *testing.T) {
	for keep, roundEnd := range map[time.Duration]time.Duration{0: 7 * sec, time.Hour: 17 * sec} {
		inVirtualTime(t, nil, func(r *rig) {
			r.failBetween(sec, time.Hour)
			ticket := r.mustAcquire("k", client.Lease(250*sec), client.Keep(time.Hour), client.AutoExtend())
			time.AfterFunc(roundEnd-sec/2, func() { _ = r.client.Close() })
			r.sleepUntil(2 * sec)
			err := ticket.Keep(r.ctx, keep)
			if client.ClassOf(err) != client.ClassIndeterminate {
				t.Errorf("a keep of %v: the error is %v, want an indeterminate one", keep, err)
			}
			wantDuration(t, r.elapsed(), roundEnd)
		})
	}
}

func TestClient_13_4_ADeadlineEndsADoubtWithAnError(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.HoldDeadJob("k", time.Minute)
		ctx, cancel := context.WithTimeout(r.ctx, 7500*ms)
		defer cancel()
		_, err := r.client.TryHold(ctx, "k", noWork, client.Keep(time.Hour))
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the error is %v, want %v", err, context.DeadlineExceeded)
		}
		wantDuration(t, r.elapsed(), 7500*ms)
	})
}
