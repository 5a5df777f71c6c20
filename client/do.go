package client

import (
	"context"
	"time"
)

// Do runs fn under a lease that it does not renew without [AutoExtend], so prefer [Client.Hold] unless the work is
// short. It acquires key, runs fn, and releases the key after fn has returned or panicked. fn's context is cancelled
// with ctx, or with the cause ErrLeaseExpired when the lease expires.
//
// If the key is not granted, Do returns Acquire's error and fn has not run. Otherwise it returns fn's error. If
// the release fails, the result is, or is joined with, a *ReleaseError. fn's own error can have a Class too, as
// after a timeout on a second key, so the class does not tell whether fn has run.
//
// The release has its own timeout of 5 s, even if ctx is done.
func (c *Client) Do(ctx context.Context, key string, minWorkBudget time.Duration,
	fn func(context.Context, *Ticket) error, opts ...Option) error {
	t, err := c.Acquire(ctx, key, minWorkBudget, opts...)
	if err != nil {
		return err
	}
	return c.beginJob(ctx, formDo, t).run(keepOf(opts), func(ctx context.Context) error { return fn(ctx, t) })
}
