package client

import (
	"context"
	"errors"
	"time"
)

// Do acquires key, runs fn, and releases the key after fn has returned or
// panicked. fn's context ends with ctx, or at the lease's deadline with the
// cause ErrLeaseExpired.
//
// When the key is not granted, Do returns Acquire's error and fn has not run.
// Otherwise it returns fn's error. When fn ran and the release failed, the
// result is, or is joined with, a *ReleaseError: look for that one first,
// because the classes of an error without it say that fn has not run.
//
// The release waits for its answer for its own 5 s, also when ctx is done.
func (c *Client) Do(ctx context.Context, key string, minWorkBudget time.Duration,
	fn func(context.Context, *Ticket) error, opts ...Option) error {
	t, err := c.Acquire(ctx, key, minWorkBudget, opts...)
	if err != nil {
		return err
	}
	return c.do(ctx, Tickets{t}, func(ctx context.Context) error { return fn(ctx, t) }, opts)
}

// do runs fn while the tickets are held.
func (c *Client) do(ctx context.Context, all Tickets, fn func(context.Context) error, opts []Option) error {
	return c.run(ctx, all, opts, func() error {
		held, cancel := all.Context(ctx)
		defer cancel()
		return fn(held)
	})
}

// run runs work, and then releases or keeps the keys (§9).
func (c *Client) run(ctx context.Context, all Tickets, opts []Option, work func() error) (err error) {
	c.beginJob(ctx, all)
	defer c.endJob(all)
	succeeded := false // not after a panic
	defer func() {
		released := all.finish(context.Background(), succeeded, opts)
		if released == nil {
			return
		}
		released = &ReleaseError{Err: released}
		c.log.Warn("ticketing: release failed", "key", all[0].key, "reason", released)
		if err == nil {
			err = released
		} else {
			err = errors.Join(err, released)
		}
	}()
	err = work()
	succeeded = err == nil
	return err
}

// finish releases the keys after the work of Do, at once or as the option Keep says.
func (all Tickets) finish(ctx context.Context, succeeded bool, opts []Option) error {
	if all[0].ofHold && all[0].kept.Load() {
		return nil
	}
	keep := time.Duration(0)
	for _, o := range opts {
		if o.field == optionKeep {
			keep = o.value
		}
	}
	if !succeeded || keep == 0 {
		return all.Release(ctx)
	}
	var failed error
	for _, t := range all {
		left, err := t.keepLocked(ctx, keep)
		if left > 0 {
			t.c.spawn(func() { _ = t.releaseAfter(ctx, left) }) // if the client is closed: the lease ends it
		}
		failed = errors.Join(failed, err)
	}
	return failed
}
