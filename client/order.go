package client

import (
	"context"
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

// awaitTurn reports whether t, which may be nil, is over by the deadline. While it waits, the
// client tries again to fence the connections whose takeover was refused.
func (c *Client) awaitTurn(ctx context.Context, t *turn, deadline instant) bool {
	if t == nil || isClosed(t.over) {
		return true
	}
	c.addTurnWaiters(1)
	defer c.addTurnWaiters(-1)
	return c.awaitClosed(ctx, t.over, deadline)
}

func (c *Client) addTurnWaiters(n int) {
	c.mu.Lock()
	c.turnWaiters += n
	dial := n > 0 && c.toFenceLocked() != nil && c.claimDialLocked()
	c.mu.Unlock()
	c.wake(nil, dial)
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// awaitClosed reports whether done is closed before the deadline, the end of ctx and Close.
func (c *Client) awaitClosed(ctx context.Context, done <-chan struct{}, deadline instant) bool {
	if isClosed(done) {
		return true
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
