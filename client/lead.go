package client

import (
	"context"
	"errors"
	"math/rand/v2"
)

// Lead runs fn while this process leads: of all that call Lead with the same key, one
// does. When fn's context ends, the lead is lost, and fn must return; then this process
// is a candidate again. The context ends a tenth of the lease before another process can
// lead, half a second at most. Lead returns what fn returns while it leads, the end of
// ctx, or an error that no waiting cures. It never repeats work that has called Ticket.Keep with success.
//
// The lease, 30 s unless given, is how long there may be no leader after one has died.
// Without the server's MAX_HOLD, it is also how long each lead lasts. Wait and Keep mean
// nothing here.
func (c *Client) Lead(ctx context.Context, key string, fn func(context.Context, *Ticket) error, opts ...Option) error {
	opts = append(opts[:len(opts):len(opts)], Wait(maxWait), Keep(0), ShortFirstLease(), Option{field: optionSurvive})
	for {
		t, err := c.Acquire(ctx, key, 0, opts...)
		switch {
		case ctx.Err() != nil:
			if t != nil {
				t.releaseInBackground()
			}
			return context.Cause(ctx)
		case err == nil && t.checkBudget(jobBudget(t.lease)) != nil:
			t.releaseInBackground()
		case err == nil:
			if again, err := t.lead(ctx, fn); !again {
				return err
			}
		case !isRetryable(err):
			return err
		default:
			c.log.Warn("ticketing: still a candidate", "key", key, "reason", err)
			c.awaitClosed(ctx, nil, c.now().add(backoffMax/2+rand.N(backoffMax/2)))
		}
	}
}

// lead runs fn for as long as the lead lasts. again is true if it was lost.
func (t *Ticket) lead(ctx context.Context, fn func(context.Context, *Ticket) error) (again bool, err error) {
	j := t.c.beginJob(ctx, formLead, t)
	t.applyExpiryMargin()
	asking, stop := context.WithTimeout(ctx, t.expiry().sub(t.c.now())/2) // the rest is for fn
	if err := t.startExtending(asking); err != nil && !errors.Is(err, ErrNoExtensions) {
		t.c.log.Warn("ticketing: leadership lasts for one lease", "key", t.key, "reason", err)
	}
	stop()
	err = j.run(0, func(held context.Context) error {
		if !t.Held() { // this process was paused
			return context.Cause(ctx) // nil: it is a candidate again
		}
		return fn(held, t)
	})
	if j.loss == nil || j.mayHaveKept.Load() || ctx.Err() != nil {
		return false, err
	}
	t.c.log.Warn("ticketing: no longer the leader", "key", t.key, "reason", j.loss)
	return true, nil
}

// isRetryable reports whether an acquire may end otherwise later.
func isRetryable(err error) bool {
	if mismatchWeight(err) > 0 || errors.Is(err, ErrNoExtensions) {
		return false
	}
	return ClassOf(err) != ClassNotExecuted || errors.Is(err, ErrTimeout)
}
