package client

import "slices"

// staleConn is a closed connection whose requests may still reach the server. The next session
// takes over its channel, which makes the server close it too (E8). Cancels wait for that.
type staleConn struct {
	channel, generation uint32
	seqs                []*extensionSeq // a reference for each unanswered extension
	refused             bool            // a full server has refused the takeover, and only turns still wait for one
}

func (c *Client) addStaleConn(u *staleConn) {
	if u != nil {
		c.mu.Lock()
		c.staleConns, c.queue.holdCancels = append(c.staleConns, u), true
		c.mu.Unlock()
	}
}

// nextTakeoverLocked returns an unfenced connection that something waits for and that no session has
// taken over, or nil.
func (c *Client) nextTakeoverLocked() *staleConn {
	for _, u := range c.staleConns {
		if c.isAwaitedLocked(u) && !slices.ContainsFunc(c.live, u.isTakenOverBy) {
			return u
		}
	}
	return nil
}

func (c *Client) isAwaitedLocked(u *staleConn) bool {
	if u.refused {
		return c.seqWaiters > 0
	}
	return len(u.seqs) > 0 || c.queue.cancels.len() > 0
}

func (u *staleConn) holdsCancels() bool { return !u.refused }

func (u *staleConn) isTakenOverBy(s *session) bool {
	return u.channel == s.channel && u.generation < s.generation
}

// assignChannelLocked never gives s the channel of a session that is merely slow: the server
// would drop the callers that wait on that one. It prefers the channel of one that has ended, which
// the server may still count against max_connections.
func (c *Client) assignChannelLocked(s *session) {
	c.generation++
	s.generation = c.generation
	taken := make(map[uint32]bool, len(c.all))
	for other := range c.all {
		taken[other.channel] = true
	}
	u := c.nextTakeoverLocked()
	free := slices.IndexFunc(c.staleConns, func(u *staleConn) bool { return !taken[u.channel] })
	if u == nil && free >= 0 {
		// The call that wanted a takeover may have left during the dial. Then s must still close after its hellos.
		u = c.staleConns[free]
	}
	if u != nil {
		s.channel, s.takeoverOnly = u.channel, len(c.live) > 0 && !c.isOverloadedLocked()
		return
	}
	for s.channel = 1; taken[s.channel]; s.channel++ {
	}
}

// takeoverDone follows the answer to the hellos of s. An older server has closed nothing, but has no
// better proof to offer.
func (c *Client) takeoverDone(s *session) {
	c.mu.Lock()
	c.staleConns = slices.DeleteFunc(c.staleConns, func(u *staleConn) bool {
		if u.isTakenOverBy(s) {
			for _, t := range u.seqs {
				c.seqs.unref(t)
			}
		}
		return u.isTakenOverBy(s)
	})
	c.queue.holdCancels = slices.ContainsFunc(c.staleConns, (*staleConn).holdsCancels)
	if !s.retired.Load() {
		c.endSearchLocked()
	}
	surplus := s.takeoverOnly && len(c.live) > 1 || len(c.live) > c.cfg.Sessions
	s.takeoverOnly = surplus
	c.mu.Unlock()
	if surplus {
		c.deactivate(s, nil)
	}
	s.wakeWriter()
}
