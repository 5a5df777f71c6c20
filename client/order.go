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

// extensionSeq is the place of an extension among those of its hold. It is over when no copy of that
// extension, or of an earlier one, can execute any more.
type extensionSeq struct {
	hold holdID
	refs int           // its call, its unanswered copies, and the turn before it
	next *extensionSeq // nil: it is the last
	done chan struct{}
}

// extensionSeqs has the last turn of each hold. Its lock may be taken under any other.
type extensionSeqs struct {
	mu   sync.Mutex
	last map[holdID]*extensionSeq
}

// begin returns a new turn with one reference, and the turn before it or nil.
func (all *extensionSeqs) begin(hold holdID) (seq, before *extensionSeq) {
	all.mu.Lock()
	defer all.mu.Unlock()
	seq = &extensionSeq{hold: hold, refs: 1, done: make(chan struct{})}
	if before = all.last[hold]; before != nil {
		before.next = seq
		seq.refs++
	}
	all.last[hold] = seq
	return seq, before
}

func (all *extensionSeqs) ref(t *extensionSeq) *extensionSeq {
	all.mu.Lock()
	defer all.mu.Unlock()
	t.refs++
	return t
}

func (all *extensionSeqs) unref(t *extensionSeq) {
	if t == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	for ; t != nil; t = t.next {
		if t.refs--; t.refs > 0 {
			return
		}
		close(t.done)
		if t.next == nil {
			delete(all.last, t.hold)
		}
	}
}

// awaitSeq reports whether t, which may be nil, is over by the deadline. While it waits, the
// client tries again to fence the connections whose takeover was refused.
func (c *Client) awaitSeq(ctx context.Context, t *extensionSeq, deadline instant) bool {
	if t == nil || isClosed(t.done) {
		return true
	}
	c.addSeqWaiters(1)
	defer c.addSeqWaiters(-1)
	return c.awaitClosed(ctx, t.done, deadline)
}

func (c *Client) addSeqWaiters(n int) {
	c.mu.Lock()
	c.seqWaiters += n
	dial := n > 0 && c.nextTakeoverLocked() != nil && c.claimDialLocked()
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
