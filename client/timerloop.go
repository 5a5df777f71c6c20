package client

import "time"

// The keeper ends calls that get no answer: one goroutine with one timer for all
// calls. A call costs it one comparison, because in a healthy client verdicts
// come before they are overdue: the keeper wakes for the earliest instant it
// knows, finds that call long gone, and looks for the next.

// scheduleSweep makes the keeper look at t or earlier. The call must be in the queue
// or in a session's table already.
func (c *Client) scheduleSweep(t instant) {
	if c.lowerNextSweep(t) {
		select {
		case c.timerWake <- struct{}{}:
		default:
		}
	}
}

// lowerNextSweep reports whether t is earlier than what the keeper had planned.
func (c *Client) lowerNextSweep(t instant) bool {
	for {
		next := c.nextSweep.Load()
		if int64(t) >= next {
			return false
		}
		if c.nextSweep.CompareAndSwap(next, int64(t)) {
			return true
		}
	}
}

// runTimerLoop is the keeper's goroutine.
func (c *Client) runTimerLoop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		next := instant(c.nextSweep.Load())
		now := c.now()
		if next <= now {
			c.sweep(now)
			continue
		}
		if next == never {
			timer.Stop()
		} else {
			timer.Reset(next.sub(now))
		}
		select {
		case <-timer.C:
		case <-c.timerWake:
		case <-c.ctx.Done():
			c.startYoungJobs(never) // their work is still told when the lease expires
			return
		}
	}
}

// sweep ends every call that is overdue and plans the next look.
func (c *Client) sweep(now instant) {
	c.nextSweep.Store(int64(never)) // before looking: what is watched from here on lowers it again
	var expired []*call
	c.mu.Lock()
	if c.queue.nextDeadline <= now {
		expired = c.expireLocked(now)
	}
	next := c.queue.nextDeadline
	sessions := c.sessionsLocked()
	c.mu.Unlock()
	c.deliverAll(expired)
	for _, s := range sessions {
		next = min(next, s.sweep(now))
	}
	c.lowerNextSweep(min(next, c.startYoungJobs(now)))
}

// expireLocked takes the calls off the queue whose deadline has passed: they
// are certainly unsent (§2.6). It returns those to deliver.
func (c *Client) expireLocked(now instant) []*call {
	var expired []*call
	reason := c.unavailableLocked()
	c.queue.filter(func(k *call) bool {
		if k.state.Load() == callDropped {
			c.free(k)
			return false
		}
		if k.deadline > now {
			return true
		}
		if c.completeUnsent(k, reason) {
			expired = append(expired, k)
		}
		return false
	})
	return expired
}

// completeUnsent ends a queued call at its deadline. The reason is why there
// was no session; nil when there was one.
func (c *Client) completeUnsent(k *call, reason error) bool {
	if k.kind == kindAcquire {
		return c.completeQueued(k, outcomeUnsent, reason)
	}
	// A release without an answer is never certain (§3.2): an earlier session
	// may have sent it.
	cause := errNoAnswer
	switch {
	case reason != nil:
		cause = unavailableError{reason}
	case !k.resent:
		cause = errNeverSent
	}
	return c.completeQueued(k, outcomeIndeterminate, cause)
}
