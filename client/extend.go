package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ticketing.example/codec"
)

// renewer is the work of extending one ticket's lease again and again.
type renewer struct {
	ctx  context.Context // ends when no more extensions are to be sent
	stop context.CancelFunc
	done chan struct{} // closed when the last one is answered, or given up
}

// AutoExtend has the client extend the lease until the ticket is released, for as long
// as the server's MAX_HOLD allows (§5). If that fails, the contexts of the ticket end
// with its lease. Only contexts that are made afterwards know of extensions.
//
// The error is ErrNoExtensions if MAX_HOLD is 0. Then the lease is as it was.
func (t *Ticket) AutoExtend(ctx context.Context) error {
	if err := t.startExtending(ctx); err != nil {
		return &CallError{Op: "extend", Key: t.key, Class: ClassNotExecuted, Err: err}
	}
	return nil
}

func (t *Ticket) startExtending(ctx context.Context) error {
	maxHold, err := t.c.lastMaxHold(ctx)
	if err == nil && maxHold == 0 {
		err = ErrNoExtensions
	}
	if err != nil {
		return err
	}
	return t.beginRenewals()
}

func (t *Ticket) beginRenewals() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renews = true
	return t.maybeRenewLocked()
}

// maybeRenew starts renewals that Hold has put off. It reports whether the lease is one that is renewed.
func (t *Ticket) maybeRenew() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.maybeRenewLocked() // if the client is closed, the lease stands
	return t.renews
}

// endRenewals lets the lease end as it stands.
func (t *Ticket) endRenewals() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renews = false
	t.pauseRenewalsLocked()
}

// pauseRenewalsLocked is for a ticket that leaves the state ticketHeld, or is lost.
func (t *Ticket) pauseRenewalsLocked() {
	if t.renewer != nil {
		t.renewer.stop()
	}
}

func (t *Ticket) maybeRenewLocked() error {
	if !t.renews || t.state != ticketHeld || t.loss != nil || t.renewer != nil && t.renewer.ctx.Err() == nil {
		return nil
	}
	maxHold, _ := t.c.knownMaxHold()
	e := &renewer{done: make(chan struct{})}
	e.ctx, e.stop = context.WithCancel(t.c.ctx)
	if !t.c.spawn(func() { t.extendUntil(e, t.grantedAfter.add(maxHold)) }) {
		e.stop()
		return ErrClosed
	}
	t.renewer = e
	return nil
}

// maxHoldEnd returns when the client may hold the key no longer. Usually MAX_HOLD is known. After
// a restart of the server, the question may take half of what is left of the lease.
func (t *Ticket) maxHoldEnd(ctx context.Context) instant {
	ctx, cancel := context.WithTimeout(ctx, t.expiry().sub(t.c.now())/2)
	defer cancel()
	maxHold, err := t.c.lastMaxHold(ctx)
	if err != nil {
		return never
	}
	return t.grantedAfter.add(maxHold)
}

// extendUntil extends the lease whenever a third of it has passed, until e is stopped or
// the key would be held beyond the limit.
func (t *Ticket) extendUntil(e *renewer, limit instant) {
	defer close(e.done)
	c := t.c
	for next := t.expiry().add(t.renewalInterval() - t.lease); ; {
		select {
		case <-time.After(next.sub(c.now())):
		case <-e.ctx.Done():
		}
		limit = min(limit, t.maxHoldEnd(e.ctx))
		if e.ctx.Err() != nil { // also when the timer was as quick
			return
		}
		now, end := c.exactNow(), t.expiry()
		lease := min(t.lease, limit.sub(now)).Truncate(time.Second)
		if now >= end || now.add(lease) <= end {
			if t.AtMaxHold() {
				c.log.Warn("ticketing: the server's MAX_HOLD ends the lock", "key", t.key, "in", end.sub(now))
			}
			return // too late; or nothing is left of MAX_HOLD
		}
		since, err := t.extend(c.ctx, t.newRenewal(lease, end), limit)
		next = since.add(t.renewalInterval())
		t.noteRenewal(end, since.add(lease), err)
		switch server, _ := errors.AsType[*ServerError](err); {
		case errors.Is(err, ErrNotHeld):
			if t.lose(errFreed) != nil {
				c.log.Warn("ticketing: the lease was lost before its expiry", "key", t.key, "reason", errFreed)
			}
			return
		case e.ctx.Err() != nil:
			return
		case err == nil:
		case errors.Is(err, ErrDenied):
			c.log.Warn("ticketing: the lease is no longer extended", "key", t.key, "reason", err)
			return
		case errors.Is(err, ErrNoExtensions), server != nil && server.Reason == codec.ReasonBadOp.String(): // it was restarted without MAX_HOLD
			return
		default:
			c.log.Warn("ticketing: the lease is not extended yet", "key", t.key, "reason", err)
			next = max(c.now(), now.add(backoffMax))
		}
	}
}

func (t *Ticket) renewalInterval() time.Duration {
	if interval := t.c.cfg.RenewInterval; interval > 0 {
		return min(interval, t.lease/3)
	}
	return t.lease / 3
}

// noteRenewal takes the outcome of a renewal that was sent while the ticket had this end.
func (t *Ticket) noteRenewal(end, until instant, err error) {
	t.mu.Lock()
	if !errors.Is(err, errNoAnswer) || t.renewalErr == nil { // a refusal says more
		t.renewalErr = err
	}
	if err == nil && t.inLease() { // also for a keep that waits for this answer, unless it has set another end
		t.expiresAt.CompareAndSwap(int64(end), int64(max(end, until.add(-t.margin))))
	}
	t.mu.Unlock()
	if err == nil {
		t.raiseExpiry(until) // if a late answer has changed the end
	}
}

// raiseExpiry notes that a lease lasts at least that long. The answer to a renewal that was given up
// counts too: an older server with a slow disk answers none in time.
func (t *Ticket) raiseExpiry(until instant) {
	t.c.noteLease(until)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.state == ticketHeld && t.renews && t.inLease() {
		t.expiresAt.Store(int64(max(t.expiry(), until.add(-t.margin))))
	}
}

// newExtension returns a call that has the server begin a new lease, of whole seconds.
func (c *Client) newExtension(key string, token uint64, lease time.Duration, limit uint16, name string) *call {
	timeout := releaseTimeout
	if lease > maxLease || c.level.Load() == levelOrdered { // it may wait for the disk
		timeout = 3 * storeTimeout
	}
	k := c.newCall(kindExtend, token, key, c.now().add(timeout))
	k.seconds, k.limit, k.holderName, k.minMaxHold = uint32(ceilSeconds(lease)), limit, name, anyMaxHold
	if limit > 1 {
		k.minLevel = levelExtended
	}
	return k
}

// newRenewal returns an extension of the ticket that is not sent after end.
func (t *Ticket) newRenewal(lease time.Duration, end instant) *call {
	k := t.c.newExtension(t.key, t.token, lease, t.limit, t.holderName)
	k.extends, k.renewal, k.queriedMaxHold, k.deadline = t, true, true, min(k.deadline, end)
	return k
}

// extend sends an extension of the ticket and waits for the answer. The lease lasts at least as long
// as k says, counted from the instant in the result.
//
// ErrNotHeld means that the key is lost. An older server also says N to a lease that would end after
// the limit of MAX_HOLD: if that is possible, the error is errBeyondMaxHold.
func (t *Ticket) extend(ctx context.Context, k *call, limit instant) (instant, error) {
	c := t.c
	r := c.roundTrip(ctx, k)
	if maxHold, known := c.knownMaxHold(); known {
		limit = min(limit, t.grantedAfter.add(maxHold))
	}
	switch r.outcome {
	case outcomeClosed, outcomeRefused:
		return 0, r.cause
	case outcomeExtended:
		return r.since, nil
	case outcomeNotHeld:
		if c.level.Load() == levelOrdered || c.now().add(time.Duration(r.seconds)*time.Second) <= limit {
			return 0, ErrNotHeld
		}
		r.cause = errBeyondMaxHold
	}
	return 0, fmt.Errorf("%w: %w", ErrIndeterminate, r.cause)
}

// retryWhileNotStored repeats an extension that the server's disk cannot store, for as long as one that
// waits for the disk has, and while more than reserve is left of the lease (§7.9).
func (t *Ticket) retryWhileNotStored(ctx context.Context, reserve time.Duration, extend func() error) error {
	for limit := t.c.now().add(3 * storeTimeout); ; {
		err := extend()
		next := t.c.now().add(resendAfter)
		if !errors.Is(err, notStored{}) || next >= min(limit, t.expiry().add(-reserve)) {
			return err
		}
		if t.c.awaitClosed(ctx, nil, next); ctx.Err() != nil || t.c.untilClose.Err() != nil {
			return err
		}
	}
}

// spawn runs f on a goroutine that Close waits for. f ends when the client's context
// does. It reports false if the client is closing.
func (c *Client) spawn(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase != phaseOpen {
		return false
	}
	c.wg.Go(f)
	return true
}
