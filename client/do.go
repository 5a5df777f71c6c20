package client

import (
	"context"
	"time"
)

// Do acquires key, runs fn, and releases the key after fn has returned or
// panicked. fn's context ends with ctx, or at the lease's deadline with the
// cause ErrLeaseExpired.
//
// When the key is not granted, Do returns Acquire's error and fn has not run.
// Otherwise it returns fn's error. When fn ran and the release failed, the
// result is, or is joined with, a *ReleaseError. fn's own error can have a class
// too, as after a timeout on a second key, so only fn can tell that it has run.
//
// The release waits for its answer for its own 5 s, also when ctx is done.
func (c *Client) Do(ctx context.Context, key string, minWorkBudget time.Duration,
	fn func(context.Context, *Ticket) error, opts ...Option) error {
	t, err := c.Acquire(ctx, key, minWorkBudget, opts...)
	if err != nil {
		return err
	}
	return c.beginJob(ctx, formDo, t).run(keepOf(opts), func(ctx context.Context) error { return fn(ctx, t) })
}
