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
		c.failAcquires()
		c.awaitReleases()
		c.shutDown()
		c.wg.Wait()
		close(c.closeDone)
	}
	<-c.closeDone
	return nil
}

// failAcquires lets no more calls in and ends every acquire.
func (c *Client) failAcquires() {
	var completed []*call
	c.mu.Lock()
	c.phase = phaseDraining
	c.queue.filter(func(k *call) bool {
		if k.kind != kindAcquire && k.id != 0 { // 0: see maybeReconnectLocked
			return true
		}
		if c.completeClosed(k) {
			completed = append(completed, k)
		}
		return false
	})
	sessions := c.sessionsLocked()
	c.mu.Unlock()
	c.closeBegan()
	for _, s := range sessions {
		ended, abandoned := s.failAcquires()
		completed = append(completed, ended...)
		if abandoned {
			c.deactivate(s, nil)
			s.killIfIdle(ErrClosed) // or when its releases are answered
		}
		s.submitCancels()
	}
	c.deliverAll(completed)
}

// failAcquires ends the session's acquires for their callers and keeps them as
// abandoned, so that what is still granted is released.
func (s *session) failAcquires() (completed []*call, abandoned bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	for _, k := range s.acquires {
		if k.state.Load() != callInFlight {
			continue
		}
		s.giveUp(k, ErrClosed)
		s.active--
		completed = append(completed, k)
	}
	s.load.Store(int32(s.active))
	if s.abandoned > 0 && s.end.kind == endNone {
		s.delayCloseLocked()
	}
	return completed, s.abandoned > 0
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

// shutDown ends what is left, sessions and goroutines.
func (c *Client) shutDown() {
	var completed []*call
	c.mu.Lock()
	c.phase = phaseClosed
	c.queue.filter(func(k *call) bool {
		if c.completeClosed(k) {
			completed = append(completed, k)
		}
		return false
	})
	sessions := c.sessionsLocked()
	c.mu.Unlock()
	c.stop()
	for _, s := range sessions {
		s.kill(closeReason{kind: endClosed, err: ErrClosed})
	}
	c.deliverAll(completed)
}

func (c *Client) sessionsLocked() []*session {
	sessions := make([]*session, 0, len(c.all))
	for s := range c.all {
		sessions = append(sessions, s)
	}
	return sessions
}
