package client

import (
	"context"
	"errors"
	"time"
)

// Hold runs fn under the lock of key, however long fn takes (§8). It waits through failovers and
// restarts, extends the lease until fn has returned or panicked, and then releases the key. The
// options are Wait (up to 24 h), Lease, Limit, Shared, Keep and Name. fn may also call Ticket.Keep.
//
// fn's context ends with ctx, which does not unlock. It also ends if the lock is lost, shortly
// before another client can get the key. Then the error matches ErrLeaseExpired, whatever fn returns.
//
// Hold needs the server's MAX_HOLD, and else fails with ErrNoExtensions before it acquires. Under a
// context that holds the key already, it fails with ErrNested. Other errors are those of Do.
func (c *Client) Hold(ctx context.Context, key string, fn func(context.Context, *Ticket) error, opts ...Option) error {
	return c.HoldSet(ctx, []string{key}, fn, opts...)
}

// HoldSet is Hold for an atomic set of 1 to 16 keys.
func (c *Client) HoldSet(ctx context.Context, keys []string, fn func(context.Context, *Ticket) error, opts ...Option) error {
	key, params, err := validateKeys(keys, 0, opts, acquireFlags{isHold: true, mixLimits: true, nameHolder: true, shortLease: true})
	if err == nil && c.heldByCaller(ctx, key, params.limit) {
		err = ErrNested
	}
	if err != nil {
		return withAdvice(acquireError(key, ClassNotExecuted, err, nil))
	}
	params.autoExtend = false // it starts below
	t, err := c.acquire(ctx, key, params, jobBudget(params.lease), c.deadline(params))
	if err != nil {
		return withAdvice(err)
	}
	t.applyExpiryMargin()
	t.renews = true // once the work has lasted for a while
	return c.beginJob(ctx, formHold, t).run(params.keep, func(ctx context.Context) error { return fn(ctx, t) })
}

// jobBudget is how much of its lease a job needs to begin. With less, there is no time to extend it (§8.4).
func jobBudget(lease time.Duration) time.Duration { return lease / 4 }

// withAdvice says what to do about the two refusals that a first Hold commonly meets.
func withAdvice(err error) error {
	call, ok := err.(*CallError)
	if !ok || call.Cause != nil {
		return err
	}
	if bad, ok := call.Err.(*InvalidKeyError); ok && checkKey(bad.Key) != nil {
		call.Cause = errors.New("client.Key makes a key of any text")
	} else if call.Err == ErrNoExtensions {
		call.Cause = errors.New("set it, such as MAX_HOLD=24h, or use Do")
	}
	return call
}

// applyExpiryMargin gives the work time to stop before another client can get the key.
func (t *Ticket) applyExpiryMargin() {
	t.margin = min(t.lease/10, maxExpiryMargin)
	t.expiresAt.Add(-int64(t.margin))
}
