package client

import (
	"context"
	"fmt"
	"math"
	"time"
)

// Acquire asks for key and waits for its turn. The min work budget is what the
// caller's critical work needs of the lease: the work itself, expected pauses,
// and finishing a commit or rollback (§1); 0 to 250 s.
//
// With a Ticket the critical section may be entered. With an error it must
// not; ClassOf says whether the server said no, nothing was done, or it is not
// known. Release the ticket when the work is done.
//
// The wait (option Wait, 30 s) covers everything: queueing here, connecting,
// sending and the server's queue. A healthy server's verdict that is on its way
// when it ends is waited for up to 1.25 s longer (§2.7). The end of ctx ends
// the call at once.
func (c *Client) Acquire(ctx context.Context, key string, minWorkBudget time.Duration, opts ...Option) (*Ticket, error) {
	t, err := validateParams(key, minWorkBudget, opts, acquireFlags{})
	if err != nil {
		return nil, acquireError(key, ClassNotExecuted, err, nil)
	}
	return c.acquire(ctx, key, t, minWorkBudget, c.deadline(t))
}

// deadline is the one deadline of a call that begins now (§2.1).
func (c *Client) deadline(t acquireParams) instant {
	if t.wait == 0 {
		return c.now().add(immediateTimeout)
	}
	return c.now().add(t.wait)
}

// acquire waits for the key, and has what its options ask for.
func (c *Client) acquire(ctx context.Context, key string, t acquireParams, minWorkBudget time.Duration, deadline instant) (*Ticket, error) {
	c.pending.Add(1) // Close waits: a grant that is not handed out has to be released
	defer c.endPending()
	if t.keep > 0 && t.wait >= t.keep {
		c.log.Warn("ticketing: Wait is not less than Keep: a waiting caller will do the work again", "key", key)
	}
	if t.slots > 0 {
		return c.acquireSlot(ctx, key, t, minWorkBudget, deadline)
	}
	w := waiter{c: c, key: key, acquireParams: t, budget: minWorkBudget, deadline: deadline, start: c.now()}
	w.flags.shortLease = t.flags.shortLease && t.wait > 0 && t.lease > shortLease
	return w.run(ctx)
}

// attempt sends one acquire, with an owner of its own.
func (w *waiter) attempt(ctx context.Context) (*Ticket, error) {
	c, key, t := w.c, w.key, &w.acquireParams
	if ctx.Err() != nil {
		return nil, unsentContextError(ctx, key)
	}
	owner, ok := c.nextOwner()
	if !ok {
		return nil, acquireError(key, ClassNotExecuted, ErrOwnersExhausted, nil)
	}
	k := c.newCall(kindAcquire, owner, key, w.deadline)
	k.leaseSeconds, k.immediate, k.ctxDeadline = uint8(t.lease/time.Second), t.wait == 0, never
	k.limit, k.holderName, k.flags = t.limit, t.holderName, t.flags
	k.waitStart, k.isRetry, k.minMaxHold, k.queriedMaxHold = w.start, w.isRetry, t.requiredMaxHold(), w.queriedMaxHold
	if t.limit > 1 || t.wait > maxWait && !t.flags.isHold || t.holderName != "" || c.cfg.Name != "" {
		k.minLevel = levelExtended
	}
	if end, ok := ctx.Deadline(); ok {
		k.ctxDeadline = c.now().add(min(time.Until(end), maxLongWait))
	}
	if !c.submit(k) {
		c.free(k)
		return nil, acquireError(key, ClassNotExecuted, ErrClosed, nil)
	}
	if !c.await(ctx, k) {
		switch c.leave(k) {
		case leftUnsent:
			return nil, unsentContextError(ctx, key)
		case leftSent:
			return nil, acquireError(key, ClassIndeterminate, ErrIndeterminate, causeOf(ctx))
		}
		c.awaitOutcome(k) // a verdict was quicker
	}
	w.isRetry = k.isRetry
	if k.outcome == outcomeIndeterminate && t.flags.survives {
		w.cancelAcks = append(w.cancelAcks, k.cancelAck)
	}
	first, budget := time.Duration(k.firstLease)*time.Second, w.budget
	if first < t.lease {
		budget = 0 // prepare checks it
	}
	ticket, err := c.issueTicket(ctx, k, first, budget)
	if err != nil || first == t.lease && !t.autoExtend {
		return ticket, err
	}
	if err := w.prepare(ctx, ticket); err != nil {
		ticket.releaseInBackground()
		return nil, acquireError(key, ClassIndeterminate, err, nil)
	}
	return ticket, nil
}

// prepare gives a ticket with a short first lease the whole one, and carries out AutoExtend.
func (w *waiter) prepare(ctx context.Context, t *Ticket) error {
	if t.lease < w.lease {
		var since instant
		err := t.retryWhileNotStored(ctx, 0, func() (err error) {
			since, err = t.extend(ctx, t.newRenewal(w.lease, t.expiry()), never)
			return err
		})
		if err != nil {
			return fmt.Errorf("the first lease was not extended: %w", err)
		}
		t.lease = w.lease
		t.expiresAt.Store(int64(since.add(t.lease)))
		t.c.noteLease(t.expiry())
	}
	if err := t.checkBudget(w.budget); err != nil || !w.autoExtend {
		return err
	}
	return t.beginRenewals()
}

// checkBudget looks whether the rest of the lease covers the min work budget (§2.10).
func (t *Ticket) checkBudget(budget time.Duration) error {
	if left := t.expiry().sub(t.c.exactNow()); left < budget || left <= 0 {
		return &InsufficientLeaseError{Lease: t.lease, Budget: budget, Left: max(0, left)}
	}
	return nil
}

// nextOwner gives out the number of an attempt (§2.2). It reports false, now
// and for ever, when the next would be 0.
func (c *Client) nextOwner() (uint64, bool) {
	for {
		last := c.lastOwner.Load()
		if last == math.MaxUint64 {
			return 0, false
		}
		if c.lastOwner.CompareAndSwap(last, last+1) {
			return last + 1, true
		}
	}
}

// issueTicket is where a Ticket is handed out, or not (§2.8, §2.10). It frees k.
func (c *Client) issueTicket(ctx context.Context, k *call, lease, budget time.Duration) (*Ticket, error) {
	result, cause, key, token, deadline := k.outcome, k.cause, k.key, k.token, k.deadline
	ends, limit, name := k.since.add(lease), k.limit, k.holderName
	if k.flags.survives { // a wait of 0 would still take the grant (§8.4)
		deadline = max(deadline, k.waitStart.add(immediateTimeout))
	}
	c.free(k)
	switch result {
	case outcomeGranted:
	case outcomeTimeout:
		return nil, acquireError(key, ClassNotGranted, ErrTimeout, nil)
	case outcomeBusy:
		return nil, acquireError(key, ClassNotGranted, ErrBusy, nil)
	case outcomeUnsent:
		if cause != nil {
			return nil, acquireError(key, ClassNotExecuted, ErrUnavailable, cause)
		}
		return nil, acquireError(key, ClassNotExecuted, ErrTimeout, errNeverSent)
	case outcomeUnavailable:
		return nil, acquireError(key, ClassNotExecuted, ErrUnavailable, cause)
	case outcomeRefused:
		return nil, acquireError(key, ClassNotExecuted, cause, nil)
	case outcomeClosed:
		return nil, acquireError(key, ClassNotExecuted, ErrClosed, nil)
	default:
		return nil, acquireError(key, ClassIndeterminate, ErrIndeterminate, cause)
	}

	now := c.now()
	switch left := ends.sub(now); {
	case now >= deadline:
		c.compensate(key, token)
		return nil, acquireError(key, ClassIndeterminate, ErrIndeterminate, errLateGrant)
	case ctx.Err() != nil:
		c.compensate(key, token)
		return nil, acquireError(key, ClassIndeterminate, ErrIndeterminate, causeOf(ctx))
	case left < budget || left <= 0:
		c.compensate(key, token)
		return nil, acquireError(key, ClassIndeterminate,
			&InsufficientLeaseError{Lease: lease, Budget: budget, Left: max(0, left)}, nil)
	}
	t := &Ticket{c: c, key: key, token: token, limit: limit, holderName: name, lease: lease, grantedAfter: ends.add(-lease), receivedAt: now}
	t.expiresAt.Store(int64(ends))
	c.noteLease(ends)
	return t, nil
}

// leaveResult is what becomes of an acquire whose caller leaves.
type leaveResult uint8

const (
	leftCompleted leaveResult = iota // a verdict is there, or about to be: receive from done
	leftUnsent                       // it is certainly unsent and will not be sent
	leftSent                         // it may have been sent: abandoned
)

// leave ends the caller's interest in an acquire (§2.7). Unless it returns
// leftCompleted, k is not the caller's any more.
func (c *Client) leave(k *call) leaveResult {
	for {
		switch k.state.Load() {
		case callQueued:
			if c.drop(k) {
				return leftUnsent
			}
		case callInFlight:
			if s := k.session.Load(); s != nil && s.abandon(k) {
				return leftSent
			}
		default:
			return leftCompleted
		}
	}
}

// drop takes a queued call out of the race for a writer. It stays in the queue
// until it is met there or every other entry is like it.
func (c *Client) drop(k *call) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !k.state.CompareAndSwap(callQueued, callDropped) {
		return false
	}
	q := &c.queue
	q.dropped++
	if q.dropped > 16 && q.dropped*2 > q.len() {
		q.filter(func(k *call) bool {
			if k.state.Load() != callDropped {
				return true
			}
			c.free(k)
			return false
		})
	}
	return true
}

// abandon leaves a flying acquire to the session, which releases what may still
// be granted. If it cannot be cancelled and no other caller waits, the session is left: that
// removes the waiter at the server. It reports false when k is not in this session's
// hands any more.
func (s *session) abandon(k *call) bool {
	s.mu.Lock()
	if k.session.Load() != s || !k.state.CompareAndSwap(callInFlight, callAbandoned) {
		s.mu.Unlock()
		return false
	}
	s.active--
	s.abandoned++
	s.load.Store(int32(s.active))
	s.cancelLocked(k)
	left := s.active == 0 && s.endLocked(closeReason{kind: endNotNeeded, err: errAbandoned})
	tooMany := s.abandoned == maxAbandoned && !s.usesPings()
	s.mu.Unlock()
	switch {
	case left:
		s.closeOrLinger()
	case tooMany:
		s.c.deactivate(s, nil)
	}
	s.submitCancels()
	return true
}

func acquireError(key string, class Class, err, cause error) error {
	return &CallError{Op: "acquire", Key: key, Class: class, Err: err, Cause: cause}
}

// unsentContextError is the error of an acquire that was certainly unsent when ctx
// ended: its deadline is a deadline of the call too (§2.1, §2.6).
func unsentContextError(ctx context.Context, key string) error {
	if ctx.Err() == context.DeadlineExceeded {
		return acquireError(key, ClassNotExecuted, ErrTimeout, causeOf(ctx))
	}
	if cause := context.Cause(ctx); cause != ctx.Err() {
		return acquireError(key, ClassNotExecuted, ctx.Err(), cause)
	}
	return acquireError(key, ClassNotExecuted, ctx.Err(), nil)
}
