package client

import (
	"context"
	"sync/atomic"
)

// Release releases a key whose token was kept elsewhere: in a file, or by
// another process. It has 5 s in all, reconnects and retries included, and
// returns nil once the server has said that the token held the key and no
// longer does.
//
// It is sent even when ctx is done already: ctx only ends the waiting for the
// answer, with ErrIndeterminate. ErrNotHeld is the server's word that the token
// does not hold the key. Without an answer the result is ErrIndeterminate: the
// key is free at the end of its lease at the latest.
func (c *Client) Release(ctx context.Context, key string, token uint64) error {
	return c.ReleaseSet(ctx, []string{key}, token)
}

// release sends one release and waits for its answer or the end of ctx. The
// ticket, if any, learns the outcome in both cases. resent says that a release
// of this token may have been executed before.
func (c *Client) release(ctx context.Context, key string, token uint64, t *Ticket, resent bool) error {
	k := c.newCall(kindRelease, token, key, c.now().add(releaseTimeout))
	k.ticket, k.resent = t, resent
	if !c.submit(k) {
		c.free(k)
		err := releaseError(key, ClassNotExecuted, ErrClosed, nil)
		if t != nil {
			t.failRelease(err)
		}
		return err
	}
	if !c.await(ctx, k) {
		if k.callerWaits.CompareAndSwap(true, false) {
			return releaseError(key, ClassIndeterminate, ErrIndeterminate, causeOf(ctx))
		}
		c.awaitOutcome(k) // the answer was quicker
	}
	if k.outcome == outcomeUnconfirmed {
		c.log.Warn("ticketing: the release is not confirmed: a reply was lost, or the server lost the lock", "key", key)
	}
	err := k.releaseResult()
	c.free(k)
	return err
}

// releaseResult is what a settled release returns (§3.2).
func (k *call) releaseResult() error {
	switch k.outcome {
	case outcomeReleased, outcomeUnconfirmed:
		return nil
	case outcomeRefused:
		return releaseError(k.key, ClassNotExecuted, k.cause, nil)
	case outcomeNotHeld:
		return &CallError{Op: "release", Key: k.key, Class: ClassNotGranted, Err: ErrNotHeld, Cause: k.ticket.lossText(), Retried: k.resent}
	}
	return releaseError(k.key, ClassIndeterminate, ErrIndeterminate, k.cause)
}

func releaseError(key string, class Class, err, cause error) error {
	return &CallError{Op: "release", Key: key, Class: class, Err: err, Cause: cause}
}

// compensations counts the releases of grants that are not handed out (§3.3).
type compensations struct {
	outstanding atomic.Int64  // queued or unanswered; at most maxCompensations
	sent        atomic.Uint64 // written at least once
	dropped     atomic.Uint64 // never written: the queue was full, its time was over, or the client was closed
	unsent      atomic.Int64  // kept, and never written
}

// compensate queues the release of a grant that is not handed out. When too
// many are under way it is dropped, visibly, and the lease returns the key.
func (c *Client) compensate(key string, token uint64) {
	c.submitCompensation(c.newCall(kindCompensation, token, key, c.now().add(releaseTimeout)))
}

// maybeResendRelease goes on with a job's unanswered release in the background (§9.3). It stops
// at the end of the lease, because the token may then be another holder's, in a new cluster.
func (t *Ticket) maybeResendRelease() {
	t.mu.Lock()
	unanswered := t.state == ticketReleaseDoubtful && ClassOf(t.releaseErr) == ClassIndeterminate
	wasKept := t.wasKept
	t.mu.Unlock()
	if !unanswered || wasKept {
		return
	}
	if t.inLease() && !t.c.closing.Load() {
		k := t.c.newCall(kindCompensation, t.token, t.key, t.expiry())
		k.background = true
		t.c.submitCompensation(k)
	}
}

func (c *Client) submitCompensation(k *call) {
	c.comp.unsent.Add(1)
	if c.comp.outstanding.Add(1) > maxCompensations || !c.submit(k) {
		c.compensationEnded(k)
		c.free(k)
	}
}

func (c *Client) dropCompensation(key string) {
	c.comp.dropped.Add(1)
	c.log.Warn("ticketing: a lock was not released and is held until its lease expires", "key", key)
}

// noteSent notes that a compensation is about to be written.
func (m *compensations) noteSent(k *call) {
	if !k.countedAsSent {
		k.countedAsSent = true
		m.sent.Add(1)
		m.unsent.Add(-1)
	}
}

// compensationEnded notes that one was answered or given up.
func (c *Client) compensationEnded(k *call) {
	c.comp.outstanding.Add(-1)
	if !k.countedAsSent {
		c.comp.unsent.Add(-1)
		c.dropCompensation(k.key)
	}
}
