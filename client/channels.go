package client

import "slices"

// unfenced is a closed connection whose requests may still reach the server. The next session
// takes over its channel, which makes the server close it too (E8). Cancels wait for that.
type unfenced struct {
	channel, generation uint32
	turns               []*turn // a reference for each unanswered extension
	refused             bool    // a full server has refused the takeover, and only turns still wait for one
}

func (c *Client) noteUnfenced(u *unfenced) {
	if u != nil {
		c.mu.Lock()
		c.unfenced, c.queue.holdCancels = append(c.unfenced, u), true
		c.mu.Unlock()
	}
}

// toFenceLocked returns an unfenced connection that something waits for and that no session has
// taken over, or nil.
func (c *Client) toFenceLocked() *unfenced {
	for _, u := range c.unfenced {
		if c.isAwaitedLocked(u) && !slices.ContainsFunc(c.live, u.precedes) {
			return u
		}
	}
	return nil
}

func (c *Client) isAwaitedLocked(u *unfenced) bool {
	if u.refused {
		return c.turnWaiters > 0
	}
	return len(u.turns) > 0 || c.queue.cancels.len() > 0
}

func (u *unfenced) holdsCancels() bool { return !u.refused }

func (u *unfenced) precedes(s *session) bool {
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
	u := c.toFenceLocked()
	free := slices.IndexFunc(c.unfenced, func(u *unfenced) bool { return !taken[u.channel] })
	if u == nil && free >= 0 {
		// The call that wanted a takeover may have left during the dial. Then s must still close after its hellos.
		u = c.unfenced[free]
	}
	if u != nil {
		s.channel, s.onlyFences = u.channel, len(c.live) > 0 && !c.isOverloadedLocked()
		return
	}
	for s.channel = 1; taken[s.channel]; s.channel++ {
	}
}

// fenced follows the answer to the hellos of s. An older server has closed nothing, but has no
// better proof to offer.
func (c *Client) fenced(s *session) {
	c.mu.Lock()
	c.unfenced = slices.DeleteFunc(c.unfenced, func(u *unfenced) bool {
		if u.precedes(s) {
			for _, t := range u.turns {
				c.turns.unref(t)
			}
		}
		return u.precedes(s)
	})
	c.queue.holdCancels = slices.ContainsFunc(c.unfenced, (*unfenced).holdsCancels)
	if !s.retired.Load() {
		c.endSearchLocked()
	}
	surplus := s.onlyFences && len(c.live) > 1 || len(c.live) > c.cfg.Sessions
	s.onlyFences = surplus
	c.mu.Unlock()
	if surplus {
		c.withdraw(s, nil)
	}
	s.wakeWriter()
}
