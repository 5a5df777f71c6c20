package client

import (
	"context"
	"errors"
	"time"
)

// Keep leaves the key locked until d after its grant, and then free. If the work has
// taken longer, it releases the key. So work is done once in total although clocks
// differ: a client that comes a little later finds the key locked.
//
// With the server's MAX_HOLD, Keep returns at once. Without, it waits until d is over and
// releases the key, unless the lease ends then; if ctx ends before, the key is free at the
// end of its lease. After an error, the key may be free before d is over.
//
// d is 10 years at most.
func (t *Ticket) Keep(ctx context.Context, d time.Duration) error {
	left, err := t.keepLocked(ctx, d)
	if left > 0 {
		return t.releaseAfter(ctx, left)
	}
	if err == nil {
		t.kept.Store(true)
	}
	return err
}

// keepLocked has the server keep the key locked until d after its grant. If the caller
// has to do it, it returns for how long.
func (t *Ticket) keepLocked(ctx context.Context, d time.Duration) (time.Duration, error) {
	if d > maxKeep {
		t.endExtension()
		return 0, &CallError{Op: "keep", Key: t.key, Class: ClassNotExecuted,
			Err: &UnsupportedDurationError{Field: "keep", Value: d, Min: 0, Max: maxKeep}}
	}
	c := t.c
	until := t.received.add(d)
	if until <= c.exactNow() {
		return 0, t.Release(ctx)
	}
	most, err := c.lastMaxHold(ctx)
	extends := err == nil && d <= most
	e := t.endExtension() // otherwise the key would stay locked up to MAX_HOLD
	if extends && e != nil {
		select {
		case <-e.done: // if the server got that extension after ours, it would shorten the lease
		case <-ctx.Done():
		}
	}
	end := t.end()
	switch {
	case extends && c.exactNow() < end:
		var done bool
		err := t.whileUnstored(ctx, func() (err error) {
			done, err = t.extendTo(ctx, until, t.end(), most)
			return err
		})
		if done {
			return 0, err
		}
	case t.granted.add(d) > end.add(t.margin):
		if extends {
			err = ErrNotHeld // it must not be extended any more (protocol.md §3.11)
		} else if err == nil {
			err = &MaxHoldError{d, max(maxLease, most)}
		}
		return 0, &CallError{Op: "keep", Key: t.key, Class: ClassNotExecuted, Err: err}
	}
	if until >= end.add(t.margin) { // the lease lasts for d after the grant, and ends before a release would arrive
		return 0, nil
	}
	return max(1, until.sub(c.now())), nil // d may be over by now
}

// extendTo has the server end the lease at until, or up to a second earlier if MAX_HOLD ends then.
// done is false if MAX_HOLD leaves no whole second.
func (t *Ticket) extendTo(ctx context.Context, until, end instant, most time.Duration) (done bool, err error) {
	own, before := t.c.turns.begin(t.token)
	defer t.c.turns.unref(own)
	// If an earlier extension stays unanswered, this one is still worth sending, but proves nothing.
	inOrder := t.c.awaitTurn(ctx, before, end.add(-end.sub(t.c.now())/2))
	now := t.c.now()
	lease := time.Duration(ceilSeconds(max(0, until.sub(now)))) * time.Second
	lease = min(lease, t.received.add(most).sub(now).Truncate(time.Second))
	for ; lease > 0; lease -= time.Second {
		now = t.c.now()
		t.ends.Store(int64(min(end, now.add(lease)))) // the ticket ends no later than the key is free
		k := t.newRenewal(lease, end)
		k.renewal, k.keep, k.turn = false, true, t.c.turns.ref(own)
		if _, err = t.extend(ctx, k, t.granted.add(most)); err == nil && !inOrder {
			err = errLateCopy
		}
		if err == nil {
			return true, nil
		}
		if !errors.Is(err, errBeyondMaxHold) {
			return true, &CallError{Op: "keep", Key: t.key, Class: ClassIndeterminate, Err: err}
		}
	}
	return false, nil
}

func (t *Ticket) releaseAfter(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return t.Release(ctx)
	case <-ctx.Done():
	case <-t.c.ctx.Done():
	}
	return nil
}
