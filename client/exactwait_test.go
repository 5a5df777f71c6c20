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

func TestClient_2_3_AShortWaitIsExact(t *testing.T) {
	for _, wait := range []time.Duration{time.Millisecond, 200 * time.Millisecond, 1200 * time.Millisecond} {
		for name, c := range map[string]struct {
			call func(r *rig) error
			want time.Duration
		}{
			"Hold":     {func(r *rig) error { return r.client.Hold(r.ctx, "k", noWork, client.Wait(wait)) }, wait},
			"LongWait": {func(r *rig) error { return r.acquire(r.ctx, "k", client.LongWait(wait)).err }, wait},
			"Acquire":  {func(r *rig) error { return r.acquire(r.ctx, "k", client.Wait(wait)).err }, wait.Truncate(time.Second) + time.Second},
		} {
			inVirtualTime(t, nil, func(r *rig) {
				r.srv.Hold("k", time.Hour)
				if err := c.call(r); !errors.Is(err, client.ErrHeld) || r.elapsed() != c.want {
					r.Errorf("%s with a wait of %v returns %v after %v, want ErrHeld after %v", name, wait, err, r.elapsed(), c.want)
				}
			})
		}
	}
}

// The first attempt is granted, but its reply is lost. The wait is over when the next one leaves.
func TestClient_8_4_AShortWaitIsNotBlockedByItsOwnGrant(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		r.srv.Script(scripted.CutReply(0, scripted.Honest()))
		r.srv.Script(scripted.After(300*time.Millisecond, scripted.Honest()))
		ran, err := r.client.TryHold(r.ctx, "k", noWork, client.Wait(time.Millisecond))
		if !ran || err != nil {
			r.Errorf("TryHold returns %v, %v, want true and no error", ran, err)
		}
	})
}

// The slow cancel stands for one that the next attempt has overtaken on another connection.
func TestClient_8_4_ATimeoutBehindItsOwnGrantIsNoSkip(t *testing.T) {
	for _, wait := range []time.Duration{1200 * time.Millisecond, 2 * time.Second, 10 * time.Second} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.CutReply(0, scripted.Honest()))
			cancelledAt := time.Now().Add(wait + 300*time.Millisecond)
			r.srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpCancel {
					return scripted.After(time.Until(cancelledAt), scripted.Honest())
				}
				return scripted.Honest()
			}))
			if ran, err := r.client.TryHold(r.ctx, "k", noWork, client.Wait(wait)); ran || !errors.Is(err, client.ErrIndeterminate) {
				r.Errorf("TryHold with a wait of %v returns %v, %v, want false and ErrIndeterminate", wait, ran, err)
			}
		})
	}
}

func TestClient_8_4_AContextThatEndsBeforeTheCancelIsConfirmedIsReported(t *testing.T) {
	for _, wait := range []time.Duration{0, 500 * time.Millisecond, 2 * time.Second} {
		inVirtualTime(t, nil, func(r *rig) {
			r.srv.Script(scripted.CutReply(0, scripted.Honest()))
			r.srv.Otherwise(scripted.Silent())
			ctx, cancel := context.WithCancel(r.ctx)
			time.AfterFunc(200*time.Millisecond, cancel)
			err := r.client.Hold(ctx, "k", noWork, client.Wait(wait))
			if !errors.Is(err, context.Canceled) || !errors.Is(err, client.ErrIndeterminate) {
				r.Errorf("Hold with a wait of %v returns %v, want ErrIndeterminate and context.Canceled", wait, err)
			}
		})
	}
}

func TestClient_1_AFractionalWaitMustBeBelowTheKeepTime(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		const keep = 800 * time.Millisecond
		if err := r.client.Hold(r.ctx, "a", noWork, client.Keep(keep), client.Wait(keep-time.Millisecond)); err != nil {
			r.Errorf("a shorter wait returns %v, want no error", err)
		}
		if err := r.client.Hold(r.ctx, "b", noWork, client.Keep(keep), client.Wait(keep)); client.ClassOf(err) != client.ClassNotExecuted {
			r.Errorf("an equal wait returns %v, want a refusal", err)
		}
		if err := r.acquire(r.ctx, "c", client.Keep(keep), client.Wait(keep/2)).err; client.ClassOf(err) != client.ClassNotExecuted {
			r.Errorf("a plain acquire, whose wait is rounded up, returns %v, want a refusal", err)
		}
	})
}
