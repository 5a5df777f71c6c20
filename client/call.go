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

// unattended reports whether no caller waits for such a call.
func (kind callKind) unattended() bool { return kind == kindCompensation || kind == kindCancel }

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
	return k.kind.unattended()
}

// callState says who owns a call and what may happen to it. The package
// comment draws the diagram.
type callState = uint32

const (
	// callQueued: in the local queue, or in the hands of a writer that has not
	// encoded it: certainly unsent. Left to callFlying by the writer, under
	// the session's lock; to callDropped by the caller; to callSettled by
	// the function that ends it unsent.
	callQueued callState = iota
	// callFlying: in a session's table; a byte of it may have left. Left only
	// under the session's lock: to callSettled by a verdict, to callAbandoned
	// by the caller, to callQueued when it is certain that it was not executed.
	callFlying
	// callSettled: the verdict stands in the call. The caller owns it once it
	// has received from done. A release without a caller belongs to the settler.
	callSettled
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
	callQueued:    1<<callFlying | 1<<callSettled | 1<<callDropped | 1<<callAbandoned | 1<<callFreed,
	callFlying:    1<<callQueued | 1<<callSettled | 1<<callAbandoned,
	callSettled:   1<<callSettled | 1<<callFreed, // endQueued claims a call before it writes the verdict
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

// verdict is how a call ended.
type verdict uint8

const (
	verdictNone          verdict = iota
	verdictGranted               // A: token is set
	verdictTimeout               // T
	verdictBusy                  // B
	verdictReleased              // R, C or I
	verdictNotHeld               // N
	verdictUnconfirmed           // N to a repeated release, within the lease
	verdictExtended              // K
	verdictUnsent                // the deadline came first: certainly unsent; cause when there was no session
	verdictUnavailable           // every server refuses this client: certainly not executed; cause is set
	verdictRefused               // the server cannot do it: certainly not executed; cause is the error
	verdictClosed                // Client.Close: certainly unsent
	verdictIndeterminate         // cause says why
)

// call is one acquire or release on its way. Calls are pooled; state says who
// owns one.
type call struct {
	request

	state   atomicState
	session atomic.Pointer[session] // set while flying; changes only under that session's lock

	// present: a caller waits for a release. The one that swaps it to false, the
	// caller that leaves or the settler, leaves it to the other to free the call.
	present atomic.Bool
	done    chan struct{} // capacity 1, one signal per use
	sentOn  *session      // by its caller, who alone uses this field, and may read the reply there
}

// request is what a call asks for and what became of it. It is empty in the pool.
type request struct {
	kind      callKind
	lease     uint8  // seconds; acquires only
	seconds   uint32 // of an extension
	immediate bool   // an acquire with wait 0
	resent    bool   // a release or an extension of which a byte may have left before
	repeats   uint8  // how often a release was taken back from a session that did not answer
	counted   bool   // a compensation that is in Stats.CompensationsSent
	extended  bool   // overdue was put off once, after a stall
	id        uint64 // owner of an acquire, token of a release
	key       string
	deadline  instant // §2.1, §3.1
	until     instant // an acquire: the caller's context ends; the server is not asked to wait longer
	since     instant // a flying acquire: if it is granted from now on, the lease began later than this (§2.11); an extension: when it was sent
	probeAt   instant // a flying acquire: when since is renewed; never while that is under way, or with wait 0
	overdue   instant // flying: when it ends without a verdict (§2.7), or when a release is sent again (§3.4)
	ticket    *Ticket // a release of this ticket; nil otherwise
	extends   *Ticket // an extension of this ticket's lease; nil otherwise
	batch     uint64  // which Write of the session carries it
	start     int     // where in that Write its frame begins
	next      *call   // in the session's table: another release of the same token

	background bool // a job's release that is resent; Close does not wait for it

	needsLevel int32         // of a server that can execute it
	needsHold  time.Duration // the least MAX_HOLD of such a server
	askedHold  bool          // the caller has just asked a server without extensions for its MAX_HOLD
	limit      uint16        // holders at a time; 0: not known
	name       string        // of the holder; empty: the client's
	pinged     instant       // flying: when the server was last asked for a sign of life; 0: not yet

	// Of an acquire.
	begun      instant // when its caller began to wait
	manner     manner
	firstLease uint8         // the seconds that were sent: lease or fewer
	returned   bool          // its caller has been in a queue before
	cancelled  bool          // abandoned, and a cancel is behind it on its session
	receipt    chan struct{} // of a surviving wait, and of its cancel: closed when that is answered

	// Of an extension.
	keep    bool  // by Keep
	renewal bool  // it need not shorten the lease
	turn    *turn // a reference; nil if a late copy is harmless

	// Written by the settler before done.
	verdict verdict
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
	k.present.Store(!kind.unattended())
	if isSet(key) || kind == kindCancel {
		k.needsLevel = levelExtended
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
	if s := k.sentOn; s != nil {
		k.sentOn = nil
		s.readDirect(ended, k)
	}
	if ended == nil || len(k.done) > 0 { // a select costs as much again as the rest of the wait
		c.collect(k)
		return true
	}
	select {
	case <-k.done:
		c.resumed()
		return true
	case <-ended:
		return false
	}
}

// collect waits for the verdict.
func (c *Client) collect(k *call) {
	<-k.done
	c.resumed()
}

// resume wakes the caller of k.
func (c *Client) resume(k *call) {
	c.resuming.Add(1)
	k.done <- struct{}{}
}

// resumed wakes a writer when the last caller that had a verdict runs. Callers that were answered
// together often call again at once. In one Write, their calls share a cluster's commit.
func (c *Client) resumed() {
	if c.resuming.Add(-1) > 0 {
		return
	}
	c.mu.Lock()
	s := c.pickLocked()
	c.mu.Unlock()
	c.wake(s, false)
}

// roundTrip submits an extension or an inspect, waits for its verdict and frees it.
func (c *Client) roundTrip(ctx context.Context, k *call) request {
	if !c.submit(k) {
		c.turns.unref(k.turn)
		c.free(k)
		return request{verdict: verdictClosed, cause: ErrClosed}
	}
	if !c.await(ctx, k) {
		if k.present.CompareAndSwap(true, false) {
			return request{verdict: verdictIndeterminate, cause: causeOf(ctx)}
		}
		c.collect(k) // the answer was quicker
	}
	defer c.free(k)
	return k.request
}

// settle writes a verdict that is not a grant. The caller has moved k to
// callSettled, or is about to, and calls deliver once it holds no lock.
func (k *call) settle(v verdict, cause error) {
	if invariants.Debug {
		invariants.Assert(k.verdict == verdictNone && v != verdictNone, "a call gets one verdict")
	}
	k.verdict, k.cause = v, cause
	k.state.Store(callSettled)
}

// deliver hands a settled call to its caller, if that still waits. No lock is held.
func (c *Client) deliver(k *call) {
	if invariants.Debug {
		invariants.Assert(k.state.Load() == callSettled && k.verdict != verdictNone, "only a settled call is delivered")
	}
	if k.kind == kindAcquire {
		c.resume(k)
		return
	}
	if k.kind == kindCompensation {
		c.compensationEnded(k)
	} else if k.kind == kindCancel {
		c.cancels.Add(-1)
		if k.receipt != nil && k.verdict == verdictReleased {
			close(k.receipt)
		}
	} else if k.ticket != nil {
		k.ticket.settle(k)
	}
	c.turns.unref(k.turn)
	pending := !k.background // k is gone below
	waits := k.present.CompareAndSwap(true, false)
	if waits {
		c.resume(k)
	} else {
		c.free(k)
	}
	if pending {
		c.endPending()
	}
}

func (c *Client) deliverAll(calls []*call) {
	if len(calls) > 1 { // the first caller may run before the second is woken
		c.resuming.Add(1)
		defer c.resumed()
	}
	for _, k := range calls {
		c.deliver(k)
	}
}
