package client

import (
	"sync/atomic"
	"time"
)

// The timer loop handles the timeouts of all calls (requests) with one goroutine and one timer. It sleeps until the
// earliest instant that was scheduled, and then ticks: it checks the queue and all sessions (connections) for
// overdue calls. Nothing is ever unscheduled: usually the reply came long before, and the tick only finds the next
// instant. So a call costs one comparison instead of a timer.

// tickSchedule says when the timer loop runs next. Any goroutine may move that earlier.
type tickSchedule struct {
	next atomic.Int64  // an instant
	wake chan struct{} // capacity 1; signals that next was lowered
}

func (s *tickSchedule) init() {
	s.wake = make(chan struct{}, 1)
	s.reset()
}

func (s *tickSchedule) reset() { s.next.Store(int64(never)) }

// schedule makes the timer loop tick at t or earlier. The call that is due at t must already be in the
// queue or in a session's table.
func (s *tickSchedule) schedule(t instant) {
	if s.lower(t) {
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

// lower moves the next tick earlier, to t, and reports false if it was due by then anyway.
func (s *tickSchedule) lower(t instant) bool {
	for {
		next := s.next.Load()
		if int64(t) >= next {
			return false
		}
		if s.next.CompareAndSwap(next, int64(t)) {
			return true
		}
	}
}

func (c *Client) runTimerLoop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		next := instant(c.ticks.next.Load())
		now := c.now()
		if next <= now {
			c.tick(now)
			continue
		}
		if next == never {
			timer.Stop()
		} else {
			timer.Reset(next.sub(now))
		}
		select {
		case <-timer.C:
		case <-c.ticks.wake:
		case <-c.life.ctx.Done():
			c.startYoungJobs(never) // start the expiry timers that Hold has put off (job.go): its work still needs them
			return
		}
	}
}

// tick handles every overdue call, and schedules the next tick.
func (c *Client) tick(now instant) {
	c.ticks.reset() // reset first, so that a concurrent schedule is not lost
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
		next = min(next, s.tick(now))
	}
	c.ticks.lower(min(next, c.startYoungJobs(now)))
}

// expireLocked fails the queued calls whose deadline has passed (§2.6), and returns them for delivery.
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

// completeUnsent fails a queued call at its deadline, and reports whether k is to be delivered. reason says why
// there was no session, or is nil.
func (c *Client) completeUnsent(k *call, reason error) bool {
	if k.kind == kindAcquire {
		return c.completeQueued(k, outcomeUnsent, reason)
	}
	// Any other request is indeterminate, because an earlier session may have sent it (§3.2).
	cause := errNoAnswer
	switch {
	case reason != nil:
		cause = unavailableError{reason}
	case !k.resent:
		cause = errNeverSent
	}
	return c.completeQueued(k, outcomeIndeterminate, cause)
}
