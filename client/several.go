package client

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Tickets are grants of several keys, sorted by key.
type Tickets []*Ticket

// Get returns the ticket of a key, or nil.
func (all Tickets) Get(key string) *Ticket {
	for _, t := range all {
		if t.key == key {
			return t
		}
	}
	return nil
}

// AcquireAll acquires several keys, and returns all of them or none. It acquires them one after another in byte
// order, so that clients which need the same keys never deadlock. The wait applies to the whole call, and every
// lease must have minWorkBudget left at its end. It does not renew without [AutoExtend]; [Client.HoldSet] does.
//
// The lease of the first key runs while the others are awaited: choose a lease that is longer than the wait, or
// AutoExtend.
func (c *Client) AcquireAll(ctx context.Context, keys []string, minWorkBudget time.Duration, opts ...Option) (Tickets, error) {
	sorted := slices.Sorted(slices.Values(keys))
	if len(sorted) == 0 {
		return nil, acquireError("", ClassNotExecuted, errors.New("no key is given"), nil)
	}
	var params acquireParams
	for i, key := range sorted {
		var err error
		if params, err = validateParams(key, minWorkBudget, opts, acquireFlags{}); err == nil && i > 0 && key == sorted[i-1] {
			err = &InvalidKeyError{Key: key, Reason: "is given twice"}
		}
		if err != nil {
			return nil, acquireError(key, ClassNotExecuted, err, nil)
		}
	}
	c.pending.Add(1)
	defer c.endPending()
	deadline := c.deadline(params)
	var all Tickets
	for _, key := range sorted {
		ticket, err := c.acquire(ctx, key, params, minWorkBudget, deadline)
		if err != nil {
			all.releaseInBackground()
			return nil, err
		}
		all = append(all, ticket)
	}
	for _, t := range all {
		if err := t.checkBudget(minWorkBudget); err != nil {
			all.releaseInBackground()
			return nil, acquireError(t.key, ClassIndeterminate, err, nil)
		}
	}
	return all, nil
}

// DoAll is Do for several keys. It does not renew without [AutoExtend]; [Client.HoldSet] does.
func (c *Client) DoAll(ctx context.Context, keys []string, minWorkBudget time.Duration, fn func(context.Context, Tickets) error, opts ...Option) error {
	all, err := c.AcquireAll(ctx, keys, minWorkBudget, opts...)
	if err != nil {
		return err
	}
	return c.beginJob(ctx, formDo, all...).run(keepOf(opts), func(ctx context.Context) error { return fn(ctx, all) })
}

// Release releases the keys in reverse order, and returns their joined errors. All releases share one timeout
// of 5 s.
func (all Tickets) Release(ctx context.Context) error {
	if len(all) == 1 {
		return all[0].Release(ctx)
	}
	noWait, cancel := context.WithCancel(ctx)
	cancel()
	for _, t := range slices.Backward(all) {
		_ = t.Release(noWait) // only starts the release, so that all run at once
	}
	var failed error
	for _, t := range slices.Backward(all) {
		failed = errors.Join(failed, t.awaitRelease(ctx))
	}
	return failed
}

// Held reports whether every key is certainly held.
func (all Tickets) Held() bool {
	return !slices.ContainsFunc(all, func(t *Ticket) bool { return !t.Held() })
}

// Context returns a context that is cancelled with parent, or when the first lease expires.
func (all Tickets) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancels := parent, []context.CancelFunc{}
	for _, t := range all {
		held, cancel := t.Context(ctx)
		ctx, cancels = held, append(cancels, cancel)
	}
	return ctx, func() {
		for _, cancel := range slices.Backward(cancels) {
			cancel()
		}
	}
}

func (all Tickets) releaseInBackground() {
	for _, t := range slices.Backward(all) {
		t.releaseInBackground()
	}
}

func (t *Ticket) releaseInBackground() {
	t.mu.Lock()
	t.stopRenewerLocked()
	// No extension may follow the release. A compensating release reports nothing back, so its outcome stays unknown.
	t.state = ticketDoubtfulRelease
	t.mu.Unlock()
	t.c.compensate(t.key, t.token)
}
