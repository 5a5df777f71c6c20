package client

import (
	"context"
	"sync"
)

// jobs is the work that runs under Hold, Lead and Do, so that Close can wait for cancelled work
// to return and release its keys (§9.5).
type jobs struct {
	mu      sync.Mutex
	running map[*Ticket]context.Context // the caller's
}

func (c *Client) beginJob(ctx context.Context, all Tickets) {
	c.jobs.mu.Lock()
	defer c.jobs.mu.Unlock()
	for _, t := range all {
		c.jobs.running[t] = ctx
	}
}

func (c *Client) endJob(all Tickets) {
	c.jobs.mu.Lock()
	defer c.jobs.mu.Unlock()
	for _, t := range all {
		delete(c.jobs.running, t)
		if t.awaited.Load() {
			c.endPending()
		}
	}
}

// awaitCancelledJobs makes them part of what Close waits for.
func (c *Client) awaitCancelledJobs() {
	c.jobs.mu.Lock()
	defer c.jobs.mu.Unlock()
	for t, ctx := range c.jobs.running {
		if ctx.Err() != nil {
			t.awaited.Store(true)
			c.pending.Add(1)
		}
	}
}
