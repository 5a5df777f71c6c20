package client

import (
	"context"
	"errors"
	"slices"
	"time"
)

// connect is the connector's goroutine: it opens sessions one at a time, when
// calls want them.
func (c *Client) connect() {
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
	c.dialing, c.route.abandon = kicked && c.mayDialLocked() || c.wantDialLocked(), cancel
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
	addr, turn, vouched := c.route.target, c.route.turn, c.route.vouched
	c.mu.Unlock()
	if p != nil {
		c.awaitPoll(ctx, p, turn)
	} else if s, err := c.open(ctx, addr, c.timeoutsFor(addr, vouched)); err == nil {
		s.turn = turn
		c.adopt(s)
	} else if ctx.Err() == nil {
		c.missed(addr, turn, err)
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

// progress keeps what is under way, for calls that end before it does.
func (c *Client) progress(what error) {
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

// missed notes that a connection could not be opened.
func (c *Client) missed(addr string, turn int, err error) {
	if c.ctx.Err() != nil {
		return
	}
	c.log.Warn("ticketing: no session", "addr", addr, "reason", err)
	c.mu.Lock()
	c.missLocked(addr, turn, err)
	settled := c.refuseLocked()
	c.mu.Unlock()
	c.deliverAll(settled)
}

// missLocked notes that a connection to addr came to nothing. A server that closes it while
// another one to it is open is full: the client stays, and tries again later. One that cannot be
// reached, or is silent, may be gone: the next address is tried.
func (c *Client) missLocked(addr string, turn int, err error) {
	gone := errors.As(err, new(dialError)) || errors.Is(err, errConnecting) || errors.Is(err, errNoGreeting)
	open := slices.ContainsFunc(c.live, func(s *session) bool { return s.addr == addr })
	if open && !gone && addr == c.route.target {
		c.route.full++
		return
	}
	c.route.miss(turn, err)
}

// refuseLocked ends what is queued when every server refuses this client for
// good: waiting would change nothing (§4). It returns the calls to deliver.
func (c *Client) refuseLocked() (settled []*call) {
	if len(c.live) > 0 || !c.route.refused() {
		return nil
	}
	reason := c.route.reason
	c.queue.filter(func(k *call) bool {
		v, cause := verdictUnavailable, reason
		if k.kind != kindAcquire {
			v, cause = verdictIndeterminate, unavailableError{reason}
		}
		if c.endQueued(k, v, cause) {
			settled = append(settled, k)
		}
		return false
	})
	return settled
}

// adopt puts a session to work, unless the target has changed meanwhile.
func (c *Client) adopt(s *session) {
	c.mu.Lock()
	if c.phase == phaseClosed || s.addr != c.route.target || s.turn < c.route.returned {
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

// proved notes that a session has answered a request.
func (c *Client) proved(s *session) {
	c.secrets.handleAccepted(s.secret)
	c.mu.Lock()
	if s.addr == c.route.target {
		c.route.proved()
		c.dialer.restoreOrderLocked(s.addr)
	}
	c.mu.Unlock()
}

// sessionEnded takes a session out of service, learns from how it ended where
// to go next, and puts back the calls it did not execute.
func (c *Client) sessionEnded(s *session, requeue []*call) {
	s.mu.Lock()
	end, proven := s.end, s.proven
	s.mu.Unlock()
	c.logClosed(s.addr, end)

	c.mu.Lock()
	c.removeLocked(s)
	c.learnLocked(s.addr, s.turn, end, proven)
	retired := c.retireLocked()
	settled := c.requeueLocked(requeue)
	settled = append(settled, c.refuseLocked()...)
	picked, dial, next := c.pickLocked(), c.claimDialLocked(), c.queue.next
	c.mu.Unlock()

	c.wake(picked, dial)
	c.watch(next)
	c.deliverAll(settled)
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
}

func (c *Client) logClosed(addr string, end ending) {
	if end.kind == endRefused {
		c.log.Warn("ticketing: session closed", "addr", addr, "reason", end.err)
	} else {
		c.log.Info("ticketing: session closed", "addr", addr, "reason", end.err)
	}
}

func (c *Client) removeLocked(s *session) {
	delete(c.all, s)
	c.withdrawLocked(s)
}

// withdraw gives s no more calls, and its place to another session. With a reason
// the server has failed, and another address is tried next. If the server hangs, its
// other sessions get no more calls either; a late release is repeated over them.
func (c *Client) withdraw(s *session, reason error) {
	var retired []*session
	c.mu.Lock()
	if reason != nil && !s.retired.Load() {
		c.route.miss(s.turn, reason)
		if s.level.Load() != levelUnknown {
			c.beginSearchLocked(s.addr)
			if reason == errSilent {
				s.silentAt = c.generation
			}
		}
	}
	c.withdrawLocked(s)
	if reason == errHangs {
		retired = c.retireLocked()
	}
	picked, dial := c.pickLocked(), c.claimDialLocked()
	c.mu.Unlock()
	c.wake(picked, dial)
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
}

func (c *Client) withdrawLocked(s *session) {
	s.retired.Store(true)
	c.awakeLocked(s)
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
				c.route.abandon()
			}
			return
		}
	}
}

// follow sends further calls to the leader that an L named. What is unanswered on
// s is still answered there.
func (c *Client) follow(s *session, leader string) {
	c.mu.Lock()
	s.silentAt = 0
	c.route.steer(s.addr, leader)
	retired := c.retireLocked()
	dial := c.claimDialLocked()
	c.mu.Unlock()
	c.wake(nil, dial)
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
}

// learnLocked draws the conclusions of a connection's end for the route.
func (c *Client) learnLocked(addr string, turn int, end ending, proven bool) {
	r := &c.route
	if proven && (end.kind == endBroken || end.kind == endMoved || end.kind == endUnexecuted) {
		c.crowd.Store(&crowd{lost: addr, until: c.now().add(crowdTime)})
	}
	switch end.kind {
	case endMoved:
		if end.addr == addr {
			r.handleBalancer()
			c.dialer.restoreOrderLocked(addr)
		}
		if !r.steer(addr, end.addr) {
			r.miss(turn, end.err)
		} else if !r.failed {
			r.fail(end.err)
		}
	case endUnexecuted, endRefused: // of a cluster, another one may lead by now
		r.miss(turn, end.err)
	case endBroken, endProtocol:
		if proven {
			r.fail(end.err) // the same server deserves another connection at once
		} else {
			c.missLocked(addr, turn, end.err)
		}
	}
}

// retireLocked takes the sessions out of service that are not on the target.
func (c *Client) retireLocked() (retired []*session) {
	for s := range c.all {
		if s.addr != c.route.target && !s.retired.Load() {
			c.withdrawLocked(s)
			retired = append(retired, s)
		}
	}
	return retired
}

// killIfIdle ends a session on which no caller waits.
func (s *session) killIfIdle(reason error) {
	s.mu.Lock()
	left := s.live == 0 && s.endLocked(ending{kind: endNotNeeded, err: reason})
	s.mu.Unlock()
	if left {
		s.leave()
	}
}
