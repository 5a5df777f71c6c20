package client

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/invariants"
)

// callKind is what a call sends.
type callKind uint8

const (
	kindAcquire callKind = iota
	kindRelease
	// kindCompensation releases a grant that is not handed out (§2.7, §2.8,
	// §2.10). No caller waits for it.
	kindCompensation
	kindExtend  // answered, repeated and counted like a release
	kindCancel  // withdraws an acquire (§7.3); repeated like a release
	kindInspect // repeated like a release
)

// hasNoCaller reports whether no caller waits for such a call.
func (kind callKind) hasNoCaller() bool { return kind == kindCompensation || kind == kindCancel }

// answeredBy is for every kind but an acquire.
func (kind callKind) answeredBy(op codec.Op) bool {
	switch kind {
	case kindCancel:
		return op == codec.OpCancelled
	case kindInspect:
		return op == codec.OpInspected
	case kindExtend:
		return op == codec.OpExtended || op == codec.OpNotHeld
	}
	return op == codec.OpReleased || op == codec.OpNotHeld
}

// outlastsClose reports whether k is still accepted while Close waits.
func (k *call) outlastsClose() bool {
	if t := cmp.Or(k.ticket, k.extends); t != nil {
		j := t.job.Load()
		return j != nil && j.awaited.Load()
	}
	return k.kind.hasNoCaller()
}

// callState says who owns a call and what may happen to it. The package
// comment draws the diagram.
type callState = uint32

const (
	// callQueued: in the local queue, or in the hands of a writer that has not
	// encoded it: certainly unsent. Left to callInFlight by the writer, under
	// the session's lock; to callDropped by the caller; to callCompleted by
	// the function that ends it unsent.
	callQueued callState = iota
	// callInFlight: in a session's table; a byte of it may have left. Left only
	// under the session's lock: to callCompleted by a verdict, to callAbandoned
	// by the caller, to callQueued when it is certain that it was not executed.
	callInFlight
	// callCompleted: the verdict stands in the call. The caller owns it once it
	// has received from done. A release without a caller belongs to the settler.
	callCompleted
	// callAbandoned: an acquire whose caller left while it was flying, or the place of another
	// request that was given up. The session owns it until an answer comes or the session ends.
	callAbandoned
	// callDropped: its caller left while it was queued. The queue owns it.
	callDropped
	// callFreed: in the pool. Only debug builds use it.
	callFreed
)

// nextStates has a bit for each state that may follow a state.
var nextStates = [...]uint8{
	// A call that takes the place of another is abandoned at once. One that was never submitted is freed.
	callQueued:    1<<callInFlight | 1<<callCompleted | 1<<callDropped | 1<<callAbandoned | 1<<callFreed,
	callInFlight:  1<<callQueued | 1<<callCompleted | 1<<callAbandoned,
	callCompleted: 1<<callCompleted | 1<<callFreed, // completeQueued claims a call before it writes the verdict
	callAbandoned: 1 << callFreed,
	callDropped:   1 << callFreed,
	callFreed:     1 << callQueued,
}

// atomicState is the state of a call. Debug builds check each transition.
type atomicState struct{ atomic.Uint32 }

func (s *atomicState) Store(next callState) {
	if invariants.Debug {
		checkTransition(s.Swap(next), next)
		return
	}
	s.Uint32.Store(next)
}

func (s *atomicState) CompareAndSwap(from, to callState) bool {
	if invariants.Debug {
		checkTransition(from, to)
	}
	return s.Uint32.CompareAndSwap(from, to)
}

func checkTransition(from, to callState) {
	if nextStates[from]&(1<<to) == 0 {
		panic(invariants.Violation(fmt.Sprintf("a call cannot go from state %d to %d", from, to)))
	}
}

// outcome is how a call ended.
type outcome uint8

const (
	outcomeNone          outcome = iota
	outcomeGranted               // A: token is set
	outcomeTimeout               // T
	outcomeBusy                  // B
	outcomeReleased              // R, C or I
	outcomeNotHeld               // N
	outcomeUnconfirmed           // N to a repeated release, within the lease
	outcomeExtended              // K
	outcomeUnsent                // the deadline came first: certainly unsent; cause when there was no session
	outcomeUnavailable           // every server refuses this client: certainly not executed; cause is set
	outcomeRefused               // the server cannot do it: certainly not executed; cause is the error
	outcomeClosed                // Client.Close: certainly unsent
	outcomeIndeterminate         // cause says why
)

// call is one acquire or release on its way. Calls are pooled; state says who
// owns one.
type call struct {
	request

	state   atomicState
	session atomic.Pointer[session] // set while flying; changes only under that session's lock

	// present: a caller waits for a release. The one that swaps it to false, the
	// caller that leaves or the settler, leaves it to the other to free the call.
	callerWaits   atomic.Bool
	done          chan struct{} // capacity 1, one signal per use
	directSession *session      // by its caller, who alone uses this field, and may read the reply there
}

// request is what a call asks for and what became of it. It is empty in the pool.
type request struct {
	kind          callKind
	leaseSeconds  uint8  // seconds; acquires only
	seconds       uint32 // of an extension
	immediate     bool   // an acquire with wait 0
	resent        bool   // a release or an extension of which a byte may have left before
	resends       uint8  // how often a release was taken back from a session that did not answer
	countedAsSent bool   // a compensation that is in Stats.CompensationsSent
	postponed     bool   // overdue was put off once, after a stall
	id            uint64 // owner of an acquire, token of a release
	key           string
	deadline      instant // §2.1, §3.1
	ctxDeadline   instant // an acquire: the caller's context ends; the server is not asked to wait longer
	since         instant // a flying acquire: if it is granted from now on, the lease began later than this (§2.11); an extension: when it was sent
	probeAt       instant // a flying acquire: when since is renewed; never while that is under way, or with wait 0
	overdueAt     instant // flying: when it ends without a verdict (§2.7), or when a release is sent again (§3.4)
	ticket        *Ticket // a release of this ticket; nil otherwise
	extends       *Ticket // an extension of this ticket's lease; nil otherwise
	batch         uint64  // which Write of the session carries it
	frameOffset   int     // where in that Write its frame begins
	next          *call   // in the session's table: another release of the same token

	background bool // a job's release that is resent; Close does not wait for it

	minLevel       int32         // of a server that can execute it
	minMaxHold     time.Duration // the least MAX_HOLD of such a server
	queriedMaxHold bool          // the caller has just asked a server without extensions for its MAX_HOLD
	limit          uint16        // holders at a time; 0: not known
	holderName     string        // of the holder; empty: the client's
	pingedAt       instant       // flying: when the server was last asked for a sign of life; 0: not yet

	// Of an acquire.
	waitStart  instant // when its caller began to wait
	flags      acquireFlags
	firstLease uint8         // the seconds that were sent: lease or fewer
	isRetry    bool          // its caller has been in a queue before
	cancelled  bool          // abandoned, and a cancel is behind it on its session
	cancelAck  chan struct{} // of a surviving wait, and of its cancel: closed when that is answered

	// Of an extension.
	keep    bool          // by Keep
	renewal bool          // it need not shorten the lease
	seq     *extensionSeq // a reference; nil if a late copy is harmless

	// Written by the settler before done.
	outcome outcome
	token   uint64
	cause   error
	info    *KeyInfo
}

// newCall returns a call that is queued for its caller.
func (c *Client) newCall(kind callKind, id uint64, key string, deadline instant) *call {
	k, ok := c.calls.Get().(*call)
	if !ok {
		k = &call{done: make(chan struct{}, 1)}
		if invariants.Debug {
			k.state.Store(callFreed)
		}
	}
	k.kind, k.id, k.key, k.deadline = kind, id, key, deadline
	k.state.Store(callQueued)
	k.callerWaits.Store(!kind.hasNoCaller())
	if isSet(key) || kind == kindCancel {
		k.minLevel = levelExtended
	}
	return k
}

// free puts a call back into the pool. No other goroutine may have it.
func (c *Client) free(k *call) {
	if invariants.Debug {
		k.state.Store(callFreed)
		invariants.Assert(len(k.done) == 0, "the next caller does not get the signal of this one")
	}
	k.request = request{}
	k.session.Store(nil)
	c.calls.Put(k)
}

// await waits for the verdict, or for the end of ctx, which it reports by false.
func (c *Client) await(ctx context.Context, k *call) bool {
	ended := ctx.Done()
	if s := k.directSession; s != nil {
		k.directSession = nil
		s.readDirect(ended, k)
	}
	if ended == nil || len(k.done) > 0 { // a select costs as much again as the rest of the wait
		c.awaitOutcome(k)
		return true
	}
	select {
	case <-k.done:
		c.callerResumed()
		return true
	case <-ended:
		return false
	}
}

// awaitOutcome waits for the verdict.
func (c *Client) awaitOutcome(k *call) {
	<-k.done
	c.callerResumed()
}

// wakeCaller wakes the caller of k.
func (c *Client) wakeCaller(k *call) {
	c.wokenCallers.Add(1)
	k.done <- struct{}{}
}

// callerResumed wakes a writer when the last caller that had a verdict runs. Callers that were answered
// together often call again at once. In one Write, their calls share a cluster's commit.
func (c *Client) callerResumed() {
	if c.wokenCallers.Add(-1) > 0 {
		return
	}
	c.mu.Lock()
	s := c.pickWriterLocked()
	c.mu.Unlock()
	c.wake(s, false)
}

// roundTrip submits an extension or an inspect, waits for its verdict and frees it.
func (c *Client) roundTrip(ctx context.Context, k *call) request {
	if !c.submit(k) {
		c.seqs.unref(k.seq)
		c.free(k)
		return request{outcome: outcomeClosed, cause: ErrClosed}
	}
	if !c.await(ctx, k) {
		if k.callerWaits.CompareAndSwap(true, false) {
			return request{outcome: outcomeIndeterminate, cause: causeOf(ctx)}
		}
		c.awaitOutcome(k) // the answer was quicker
	}
	defer c.free(k)
	return k.request
}

// complete writes a verdict that is not a grant. The caller has moved k to
// callCompleted, or is about to, and calls deliver once it holds no lock.
func (k *call) complete(v outcome, cause error) {
	if invariants.Debug {
		invariants.Assert(k.outcome == outcomeNone && v != outcomeNone, "a call gets one verdict")
	}
	k.outcome, k.cause = v, cause
	k.state.Store(callCompleted)
}

// deliver hands a settled call to its caller, if that still waits. No lock is held.
func (c *Client) deliver(k *call) {
	if invariants.Debug {
		invariants.Assert(k.state.Load() == callCompleted && k.outcome != outcomeNone, "only a settled call is delivered")
	}
	if k.kind == kindAcquire {
		c.wakeCaller(k)
		return
	}
	if k.kind == kindCompensation {
		c.compensationEnded(k)
	} else if k.kind == kindCancel {
		c.cancels.Add(-1)
		if k.cancelAck != nil && k.outcome == outcomeReleased {
			close(k.cancelAck)
		}
	} else if k.ticket != nil {
		k.ticket.completeRelease(k)
	}
	c.seqs.unref(k.seq)
	pending := !k.background // k is gone below
	waits := k.callerWaits.CompareAndSwap(true, false)
	if waits {
		c.wakeCaller(k)
	} else {
		c.free(k)
	}
	if pending {
		c.endPending()
	}
}

func (c *Client) deliverAll(calls []*call) {
	if len(calls) > 1 { // the first caller may run before the second is woken
		c.wokenCallers.Add(1)
		defer c.callerResumed()
	}
	for _, k := range calls {
		c.deliver(k)
	}
}
