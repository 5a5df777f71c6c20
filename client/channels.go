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
	if u := c.toFenceLocked(); u != nil {
		s.channel, s.onlyFences = u.channel, len(c.live) > 0 && !c.isOverloadedLocked()
		return
	}
	taken := make(map[uint32]bool, len(c.all))
	for other := range c.all {
		taken[other.channel] = true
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

// noteRefusedTakeover follows the end of s, whose server has closed it between the answers to its hellos.
//
// A full server does that if it has no connection left in the channel (E12.4): it has evicted the old
// one to admit the session in use. Further takeovers would fail too, and the first to succeed could
// take the place of that session, or of another client. So the cancels stop waiting.
//
// A connection that breaks at that moment looks the same. A cancel that then overtakes its acquire
// blocks a key for one lease. A late extension could give a key two holders, so turns go on waiting.
func (c *Client) noteRefusedTakeover(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !s.onlyFences {
		return
	}
	var others, refused []*unfenced
	for _, u := range c.unfenced {
		if !u.precedes(s) {
			others = append(others, u)
		} else if len(u.turns) > 0 {
			u.refused = true
			refused = append(refused, u)
		}
	}
	c.unfenced = append(others, refused...) // the next takeover tries another channel
	c.queue.holdCancels = slices.ContainsFunc(c.unfenced, (*unfenced).holdsCancels)
}
