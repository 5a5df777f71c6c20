package client

import (
	"context"
	"sync"
)

// A lease extension sets a new expiry, so it can also shorten a lease. A request that the client has given up
// on one connection may still execute after a later extension on another, and cut short the lease that the
// later one has promised (§5.5).
//
// So the extensions of a hold (one grant) form a chain of extensionSeq entries. An entry is referenced by its
// call, by its predecessor, and by each copy (transmission) of its request. A copy drops its reference when it is
// answered, or when the server is known to have closed its connection (channels.go). An entry without references
// is done: neither its extension nor an earlier one can still execute after a new request.
//
// Keep and ExtendWith report success only if the previous entry was done when their request was sent. Automatic
// renewals need no entry, because they never shorten a lease.

// holdID identifies a hold. It includes the keys, because the callers of one client may not trust each other,
// and one could name another's token.
type holdID struct {
	token uint64
	keys  string
}

// extensionSeq is the position of one extension in the chain of its hold.
type extensionSeq struct {
	hold holdID
	refs int
	next *extensionSeq // nil for the newest entry
	done chan struct{} // closed when refs reaches 0
}

// extensionSeqs tracks the newest entry of each hold. Its lock may be taken under any other.
type extensionSeqs struct {
	mu   sync.Mutex
	last map[holdID]*extensionSeq
}

// begin appends an entry with one reference for the caller. It also returns the previous entry, or nil.
func (all *extensionSeqs) begin(hold holdID) (seq, before *extensionSeq) {
	all.mu.Lock()
	defer all.mu.Unlock()
	seq = &extensionSeq{hold: hold, refs: 1, done: make(chan struct{})}
	before = all.last[hold]
	if before != nil {
		before.next = seq
		seq.refs++
	}
	all.last[hold] = seq
	return seq, before
}

func (all *extensionSeqs) ref(seq *extensionSeq) *extensionSeq {
	all.mu.Lock()
	defer all.mu.Unlock()
	seq.refs++
	return seq
}

// unref drops a reference to seq, which may be nil. An entry that becomes done drops its reference to the next.
func (all *extensionSeqs) unref(seq *extensionSeq) {
	if seq == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	for ; seq != nil; seq = seq.next {
		seq.refs--
		if seq.refs > 0 {
			return
		}
		close(seq.done)
		if seq.next == nil {
			delete(all.last, seq.hold)
		}
	}
}

// awaitSeq waits until seq, which may be nil, is done. It returns false if the deadline passes first. seq may
// depend on a takeover, a new connection that makes the server close an older one. If a full server has refused
// that takeover, the client retries it meanwhile (serverfull.go).
func (c *Client) awaitSeq(ctx context.Context, seq *extensionSeq, deadline instant) bool {
	if seq == nil || isClosed(seq.done) {
		return true
	}
	c.addSeqWaitsAndMaybeDial(1)
	defer c.addSeqWaitsAndMaybeDial(-1)
	return c.awaitClosed(ctx, seq.done, deadline)
}

func (c *Client) addSeqWaitsAndMaybeDial(n int) {
	c.mu.Lock()
	c.channels.seqWaits += n
	dial := n > 0 && c.nextTakeoverLocked() != nil && c.claimDialLocked()
	c.mu.Unlock()
	c.wake(nil, dial)
}
