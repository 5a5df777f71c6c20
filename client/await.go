package client

import (
	"context"
	"time"
)

// This file has the interruptible waits that the package shares.

// sleep sleeps for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// sleepUntil sleeps until t. It returns early if ctx is done or the client is closed.
func (c *Client) sleepUntil(ctx context.Context, t instant) { c.awaitClosed(ctx, nil, t) }

// awaitClosed waits until done is closed. It returns false at the deadline, or if ctx is done or the client is
// closed.
func (c *Client) awaitClosed(ctx context.Context, done <-chan struct{}, deadline instant) bool {
	if isClosed(done) {
		return true
	}
	select {
	case <-done:
		return true
	case <-time.After(deadline.sub(c.now())):
	case <-ctx.Done():
	case <-c.life.untilClose.Done():
	}
	return false
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}
