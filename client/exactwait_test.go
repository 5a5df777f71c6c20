package client_test

import (
	"errors"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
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

// With several connections, a cancel can arrive after the next attempt, whose wait then ends behind the lost grant.
func TestClient_8_4_ATimeoutBehindItsOwnGrantIsNoSkip(t *testing.T) {
	for _, wait := range []time.Duration{1200 * time.Millisecond, 2 * time.Second} {
		for name, c := range map[string]struct {
			cancelAfter  time.Duration
			next         scripted.Order
			heldByOthers bool
		}{
			"the timeout is read first":      {wait + 300*time.Millisecond, scripted.Honest(), false},
			"the confirmation is read first": {wait / 2, scripted.After(wait, scripted.Timeout()), false},
			"another client holds the key":   {wait + 300*time.Millisecond, scripted.Honest(), true},
		} {
			inVirtualTime(t, nil, func(r *rig) {
				lost := scripted.CutReply(0, scripted.Honest())
				if c.heldByOthers {
					r.srv.Hold("k", time.Hour)
					lost = scripted.CutAfter()
				}
				r.srv.Script(lost)
				r.srv.Script(scripted.After(c.cancelAfter, scripted.Honest()), c.next)
				ran, err := r.client.TryHold(r.ctx, "k", noWork, client.Wait(wait))
				if latest := wait + 400*time.Millisecond; ran == c.heldByOthers || err != nil || r.elapsed() > latest {
					r.Errorf("%s: TryHold with a wait of %v returns %v, %v after %v, want %v and no error within %v",
						name, wait, ran, err, r.elapsed(), !c.heldByOthers, latest)
				}
			})
		}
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
