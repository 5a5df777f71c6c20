package client

import "time"

// Close ends the client. Acquires end at once: with ErrClosed when they are
// certainly unsent, with ErrIndeterminate (and ErrClosed as its cause) when
// they may have been sent. Then Close waits for grants that are on their way, to
// release them, for cancelled work of Hold, Lead and Do to return, and for the
// answers to releases: a second at most. When
// Close returns no goroutine of the client is left. Tickets stay valid until
// their leases end, but can only be released through another client.
//
// Close always returns nil; calling it again waits for the first call.
func (c *Client) Close() error {
	if !c.closing.Swap(true) { // in a synctest bubble, time would stand while a second call waits for a sync.Once
		c.awaitCancelledJobs()
		c.endAcquires()
		c.awaitReleases()
		c.endAll()
		c.wg.Wait()
		close(c.isClosed)
	}
	<-c.isClosed
	return nil
}

// endAcquires lets no more calls in and ends every acquire.
func (c *Client) endAcquires() {
	var settled []*call
	c.mu.Lock()
	c.phase = phaseDraining
	c.queue.filter(func(k *call) bool {
		if k.kind != kindAcquire && k.id != 0 { // 0: see maybeReturnLocked
			return true
		}
		if c.endClosed(k) {
			settled = append(settled, k)
		}
		return false
	})
	sessions := c.sessionsLocked()
	c.mu.Unlock()
	c.closeBegan()
	for _, s := range sessions {
		ended, abandoned := s.endAcquires()
		settled = append(settled, ended...)
		if abandoned {
			c.withdraw(s, nil)
			s.killIfIdle(ErrClosed) // or when its releases are answered
		}
		s.submitCancels()
	}
	c.deliverAll(settled)
}

// endAcquires ends the session's acquires for their callers and keeps them as
// abandoned, so that what is still granted is released.
func (s *session) endAcquires() (settled []*call, abandoned bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	for _, k := range s.acquires {
		if k.state.Load() != callFlying {
			continue
		}
		s.giveUp(k, ErrClosed)
		s.live--
		settled = append(settled, k)
	}
	s.load.Store(int32(s.live))
	if s.abandoned > 0 && s.end.kind == endNone {
		s.awaitLocked()
	}
	return settled, s.abandoned > 0
}

// awaitReleases waits until no release is unanswered and no grant can come any
// more that is to be released, for closeGrace at most.
func (c *Client) awaitReleases() {
	timer := time.NewTimer(closeGrace)
	defer timer.Stop()
	for c.pending.Load() > 0 {
		select {
		case <-c.drained:
		case <-timer.C:
			return
		}
	}
}

// endPending notes that something Close waits for has ended.
func (c *Client) endPending() {
	if c.pending.Add(-1) == 0 {
		select {
		case c.drained <- struct{}{}:
		default:
		}
	}
}

// endAll ends what is left, sessions and goroutines.
func (c *Client) endAll() {
	var settled []*call
	c.mu.Lock()
	c.phase = phaseClosed
	c.queue.filter(func(k *call) bool {
		if c.endClosed(k) {
			settled = append(settled, k)
		}
		return false
	})
	sessions := c.sessionsLocked()
	c.mu.Unlock()
	c.stop()
	for _, s := range sessions {
		s.kill(ending{kind: endClosed, err: ErrClosed})
	}
	c.deliverAll(settled)
}

func (c *Client) sessionsLocked() []*session {
	sessions := make([]*session, 0, len(c.all))
	for s := range c.all {
		sessions = append(sessions, s)
	}
	return sessions
}
