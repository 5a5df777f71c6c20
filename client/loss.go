package client

import (
	"errors"
	"fmt"
)

var (
	errFreed     = errors.New("the server no longer has the lock; an operator may have freed it, or the server has restarted without its state")
	errNoRenewal = errors.New("no renewal was confirmed: the server was silent, or this process was paused")
)

// lost returns why the lock was lost, or nil. A lock is lost if its lease expires before a release begins, or the
// server says that it is not held. A loss is final.
func (t *Ticket) lost() error {
	t.mu.Lock()
	loss, unreleased := t.loss, t.state < ticketReleasing
	t.mu.Unlock()
	if loss == nil && unreleased && t.c.readNow() >= t.expiry() {
		return t.lose(t.expiryCause())
	}
	return loss
}

// lose marks the ticket as lost and cancels its contexts, unless its release has begun or it is lost already. It
// returns the recorded loss.
func (t *Ticket) lose(cause error) error {
	t.mu.Lock()
	if t.loss != nil || t.state >= ticketReleasing {
		defer t.mu.Unlock()
		return t.loss
	}
	t.loss = cause
	t.expiresAt.Store(int64(min(t.expiry(), t.c.now())))
	t.stopRenewerLocked()
	var contexts []*leaseContext
	for l := t.contexts; l != nil; l = l.next {
		contexts = append(contexts, l)
	}
	t.mu.Unlock()
	for _, l := range contexts {
		l.end(cause)
	}
	return cause
}

// lossError is ErrLeaseExpired with the key and the cause.
func (t *Ticket) lossError(cause error) error {
	if _, atMaxHold := cause.(maxHoldReached); atMaxHold {
		return fmt.Errorf("%w: %q: %v", ErrLeaseExpired, t.key, cause)
	}
	return fmt.Errorf("%w: %q was freed, or could not be extended in time: %v", ErrLeaseExpired, t.key, cause)
}

// notHeldCause returns the Cause for an ErrNotHeld: why the ticket was lost, or nil. It copies only the text of the
// loss, so that errors.Is cannot match it. If the loss explains nothing, MAX_HOLD may.
func (t *Ticket) notHeldCause() error {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	loss := t.loss
	t.mu.Unlock()
	if loss == nil || loss == ErrNotHeld {
		return t.maxHoldReason()
	}
	return errors.New(loss.Error())
}

// expiryCause says why a lease that has expired was not extended (§9.4).
func (t *Ticket) expiryCause() error {
	if cause := t.RenewalErr(); cause != nil {
		return cause
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.state == ticketKept:
		return errors.New("Keep has stopped the renewals, so call it last")
	case t.state != ticketHeld:
		return errors.New("renewals stopped for a Keep that was not answered")
	}
	return errors.New("the lease is not extended automatically")
}

// RenewalErr says why the lock was lost, or why its automatic extension is failing: it was freed, the
// server's time limit MAX_HOLD is reached, the server rejects the secret, no server is reachable. It is nil while
// nothing is known to be wrong. The error is for messages: match ErrLeaseExpired and the errors of calls instead.
func (t *Ticket) RenewalErr() error {
	t.mu.Lock()
	loss, renewalErr := t.loss, t.renewalErr
	renewing := t.isRenewingLocked()
	t.mu.Unlock()
	switch {
	case loss != nil || !renewing:
		return loss
	case t.AtMaxHold():
		maxHold, _ := t.appliedMaxHold()
		return maxHoldReached(maxHold)
	case t.c.life.untilClose.Err() != nil:
		return ErrClosed
	}
	if outage := t.c.Unavailable(); outage != nil {
		return outage
	}
	if renewalErr == nil && t.expiry().sub(t.c.now()) < t.lease/3 { // a renewal was due with two thirds left
		return errNoRenewal
	}
	return renewalErr
}
