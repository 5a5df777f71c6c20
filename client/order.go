package client

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Two connections have no order between them: a request that was given up on one may still
// execute after a later request on the other. That is harmless for a release and a renewal. It
// is not for an acquire that a cancel has overtaken, or for an extension that shortens a lease.

// holdID has the keys too: the callers of one client may be strangers, who can state each other's tokens.
type holdID struct {
	token uint64
	keys  string
}

// turn is the place of an extension among those of its hold. It is over when no copy of that
// extension, or of an earlier one, can execute any more.
type turn struct {
	hold holdID
	refs int   // its call, its unanswered copies, and the turn before it
	next *turn // nil: it is the last
	over chan struct{}
}

// turns has the last turn of each hold. Its lock may be taken under any other.
type turns struct {
	mu   sync.Mutex
	last map[holdID]*turn
}

// begin returns a new turn with one reference, and the turn before it or nil.
func (all *turns) begin(hold holdID) (own, before *turn) {
	all.mu.Lock()
	defer all.mu.Unlock()
	own = &turn{hold: hold, refs: 1, over: make(chan struct{})}
	if before = all.last[hold]; before != nil {
		before.next = own
		own.refs++
	}
	all.last[hold] = own
	return own, before
}

func (all *turns) ref(t *turn) *turn {
	all.mu.Lock()
	defer all.mu.Unlock()
	t.refs++
	return t
}

func (all *turns) unref(t *turn) {
	if t == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	for ; t != nil; t = t.next {
		if t.refs--; t.refs > 0 {
			return
		}
		close(t.over)
		if t.next == nil {
			delete(all.last, t.hold)
		}
	}
}

// awaitTurn reports whether t, which may be nil, is over by the deadline.
func (c *Client) awaitTurn(ctx context.Context, t *turn, deadline instant) bool {
	return t == nil || c.awaitClosed(ctx, t.over, deadline)
}

// awaitClosed reports whether done is closed before the deadline, the end of ctx and Close.
func (c *Client) awaitClosed(ctx context.Context, done <-chan struct{}, deadline instant) bool {
	select {
	case <-done:
		return true
	default:
	}
	select {
	case <-done:
		return true
	case <-time.After(deadline.sub(c.now())):
	case <-ctx.Done():
	case <-c.untilClose.Done():
	}
	return false
}

// unfenced is a closed connection whose requests may still reach the server. The next session
// takes over its channel, which makes the server close it too (E8). Cancels wait for that.
type unfenced struct {
	channel, generation uint32
	turns               []*turn // a reference for each unanswered extension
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
		if (len(u.turns) > 0 || c.queue.cancels.len() > 0) && !slices.ContainsFunc(c.live, u.precedes) {
			return u
		}
	}
	return nil
}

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
	c.queue.holdCancels = len(c.unfenced) > 0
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
