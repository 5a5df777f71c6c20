package client

import (
	"context"
	"errors"
	"slices"
	"time"
)

// runConnector is the connector's goroutine: it opens sessions one at a time, when
// calls want them.
func (c *Client) runConnector() {
	for {
		idle := c.now()
		select {
		case <-c.dial:
		case <-c.ctx.Done():
			return
		}
		if c.now().sub(idle) > backoffMemory {
			c.mu.Lock()
			c.route.resetBackoff()
			c.mu.Unlock()
		}
		for kicked := true; c.connectOnce(kicked); kicked = false {
		}
	}
}

// connectOnce pauses and opens a session, unless the target changes meanwhile. It is false if none is wanted.
// When the connector was kicked, one is; after that the connector judges by itself.
func (c *Client) connectOnce(kicked bool) bool {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	c.mu.Lock()
	c.dialing, c.route.cancelDial = kicked && c.mayDialLocked() || c.wantDialLocked(), cancel
	delay, wanted := c.route.delay(), c.dialing
	if c.search.polls[c.route.target] != nil { // the connection is open already
		delay = 0
	}
	c.mu.Unlock()
	if wanted && pause(ctx, delay) {
		c.connectToTarget(ctx)
	}
	return wanted && c.ctx.Err() == nil
}

func (c *Client) connectToTarget(ctx context.Context) {
	c.mu.Lock()
	p := c.pollForTargetLocked()
	addr, epoch, confirmed := c.route.target, c.route.epoch, c.route.confirmed
	c.mu.Unlock()
	if p != nil {
		c.awaitPoll(ctx, p, epoch)
	} else if s, err := c.open(ctx, addr, c.timeoutsFor(addr, confirmed)); err == nil {
		s.epoch = epoch
		c.adopt(s)
	} else if ctx.Err() == nil {
		c.dialFailed(addr, epoch, err)
	}
}

// pause waits; it reports false when ctx has ended.
func pause(ctx context.Context, d time.Duration) bool {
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

// noteProgress keeps what is under way, for calls that end before it does.
func (c *Client) noteProgress(what error) {
	c.mu.Lock()
	if !c.route.failed {
		c.route.reason = what
	}
	c.mu.Unlock()
}

// unavailableLocked returns why there is no session; nil when there is one.
func (c *Client) unavailableLocked() error {
	if len(c.live) > 0 {
		return nil
	}
	if c.route.reason == nil {
		return errConnecting
	}
	return c.route.reason
}

// dialFailed notes that a connection could not be opened.
func (c *Client) dialFailed(addr string, epoch int, err error) {
	if c.ctx.Err() != nil {
		return
	}
	c.log.Warn("ticketing: no session", "addr", addr, "reason", err)
	c.mu.Lock()
	c.dialFailedLocked(addr, epoch, err)
	completed := c.failIfMismatchedLocked()
	c.mu.Unlock()
	c.deliverAll(completed)
}

// dialFailedLocked notes that a connection to addr came to nothing. A server that closes it while
// another one to it is open is full: the client stays, and tries again later. One that cannot be
// reached, or is silent, may be gone: the next address is tried.
func (c *Client) dialFailedLocked(addr string, epoch int, err error) {
	gone := errors.As(err, new(dialError)) || errors.Is(err, errConnecting) || errors.Is(err, errNoGreeting)
	open := slices.ContainsFunc(c.live, func(s *session) bool { return s.addr == addr })
	if open && !gone && addr == c.route.target {
		c.route.full++
		return
	}
	c.route.dialFailed(epoch, err)
}

// failIfMismatchedLocked ends what is queued when every server refuses this client for
// good: waiting would change nothing (§4). It returns the calls to deliver.
func (c *Client) failIfMismatchedLocked() (completed []*call) {
	if len(c.live) > 0 || !c.route.isMismatched() {
		return nil
	}
	reason := c.route.reason
	c.queue.filter(func(k *call) bool {
		v, cause := outcomeUnavailable, reason
		if k.kind != kindAcquire {
			v, cause = outcomeIndeterminate, unavailableError{reason}
		}
		if c.completeQueued(k, v, cause) {
			completed = append(completed, k)
		}
		return false
	})
	return completed
}

// adopt puts a session to work, unless the target has changed meanwhile.
func (c *Client) adopt(s *session) {
	c.mu.Lock()
	if c.phase == phaseClosed || s.addr != c.route.target || s.epoch < c.route.reinstatedEpoch {
		c.mu.Unlock()
		s.raw.Close()
		return
	}
	if !c.route.failed {
		c.route.reason = nil
	}
	c.assignChannelLocked(s)
	c.live = append(c.live, s)
	c.all[s] = struct{}{}
	c.wg.Go(s.run)
	c.mu.Unlock()
	c.counts.connects.Add(1)
	c.log.Info("ticketing: session opened", "addr", s.addr)
}

// markResponsive notes that a session has answered a request.
func (c *Client) markResponsive(s *session) {
	c.secrets.handleAccepted(s.secret)
	c.mu.Lock()
	if s.addr == c.route.target {
		c.route.markResponsive()
		c.dialer.restoreOrderLocked(s.addr)
	}
	c.mu.Unlock()
}

// sessionEnded takes a session out of service, learns from how it ended where
// to go next, and puts back the calls it did not execute.
func (c *Client) sessionEnded(s *session, requeue []*call) {
	s.mu.Lock()
	end, responsive := s.end, s.responsive
	s.mu.Unlock()
	c.logClosed(s.addr, end)

	c.mu.Lock()
	c.removeLocked(s)
	c.updateRouteLocked(s.addr, s.epoch, end, responsive)
	retired := c.retireOffTargetLocked()
	completed := c.requeueLocked(requeue)
	completed = append(completed, c.failIfMismatchedLocked()...)
	picked, dial, next := c.pickWriterLocked(), c.claimDialLocked(), c.queue.nextDeadline
	c.mu.Unlock()

	c.wake(picked, dial)
	c.scheduleSweep(next)
	c.deliverAll(completed)
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
}

func (c *Client) logClosed(addr string, end closeReason) {
	if end.kind == endAuthFailed {
		c.log.Warn("ticketing: session closed", "addr", addr, "reason", end.err)
	} else {
		c.log.Info("ticketing: session closed", "addr", addr, "reason", end.err)
	}
}

func (c *Client) removeLocked(s *session) {
	delete(c.all, s)
	c.deactivateLocked(s)
}

// deactivate gives s no more calls, and its place to another session. With a reason
// the server has failed, and another address is tried next. If the server hangs, its
// other sessions get no more calls either; a late release is repeated over them.
func (c *Client) deactivate(s *session, reason error) {
	var retired []*session
	c.mu.Lock()
	if reason != nil && !s.retired.Load() {
		c.route.dialFailed(s.epoch, reason)
		if s.level.Load() != levelUnknown {
			c.beginSearchLocked(s.addr)
			if reason == errSilent {
				s.silentGeneration = c.generation
			}
		}
	}
	c.deactivateLocked(s)
	if reason == errHung {
		retired = c.retireOffTargetLocked()
	}
	picked, dial := c.pickWriterLocked(), c.claimDialLocked()
	c.mu.Unlock()
	c.wake(picked, dial)
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
}

func (c *Client) deactivateLocked(s *session) {
	s.retired.Store(true)
	c.clearWokenLocked(s)
	s.idle = false
	c.dropLiveLocked(s)
}

// dropLiveLocked takes s out of the sessions that get calls.
func (c *Client) dropLiveLocked(s *session) {
	for i, other := range c.live {
		if other == s {
			last := len(c.live) - 1
			c.live[i] = c.live[last]
			c.live[last] = nil
			c.live = c.live[:last]
			if last == 0 && c.route.full > 0 { // the server has room now
				c.route.full = 0
				c.route.cancelDial()
			}
			return
		}
	}
}

// handleLeaderHint sends further calls to the leader that an L named. What is unanswered on
// s is still answered there.
func (c *Client) handleLeaderHint(s *session, leader string) {
	c.mu.Lock()
	s.silentGeneration = 0
	c.route.redirect(s.addr, leader)
	retired := c.retireOffTargetLocked()
	dial := c.claimDialLocked()
	c.mu.Unlock()
	c.wake(nil, dial)
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
}

// updateRouteLocked draws the conclusions of a connection's end for the route.
func (c *Client) updateRouteLocked(addr string, epoch int, end closeReason, responsive bool) {
	r := &c.route
	if responsive && (end.kind == endBroken || end.kind == endMoved || end.kind == endUnexecuted) {
		c.storm.Store(&reconnectStorm{lostAddr: addr, until: c.now().add(stormDuration)})
	}
	switch end.kind {
	case endMoved:
		if end.addr == addr {
			r.handleBalancer()
			c.dialer.restoreOrderLocked(addr)
		}
		if !r.redirect(addr, end.addr) {
			r.dialFailed(epoch, end.err)
		} else if !r.failed {
			r.setFailure(end.err)
		}
	case endUnexecuted, endAuthFailed: // of a cluster, another one may lead by now
		r.dialFailed(epoch, end.err)
	case endBroken, endProtocol:
		if responsive {
			r.setFailure(end.err) // the same server deserves another connection at once
		} else {
			c.dialFailedLocked(addr, epoch, end.err)
		}
	}
}

// retireOffTargetLocked takes the sessions out of service that are not on the target.
func (c *Client) retireOffTargetLocked() (retired []*session) {
	for s := range c.all {
		if s.addr != c.route.target && !s.retired.Load() {
			c.deactivateLocked(s)
			retired = append(retired, s)
		}
	}
	return retired
}

// killIfIdle ends a session on which no caller waits.
func (s *session) killIfIdle(reason error) {
	s.mu.Lock()
	left := s.active == 0 && s.endLocked(closeReason{kind: endNotNeeded, err: reason})
	s.mu.Unlock()
	if left {
		s.closeOrLinger()
	}
}
