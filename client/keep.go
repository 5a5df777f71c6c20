package client

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// Keep leaves the key locked until d after its grant, and then free. If the work has
// taken longer, it releases the key. So work is done once in total although clocks
// differ: a client that comes a little later finds the key locked.
//
// With the server's MAX_HOLD, Keep returns at once. Without, it waits until d is over and
// releases the key, unless the lease ends then; if ctx ends before, the key is free at the
// end of its lease. After an error, the key may be free before d is over.
//
// Call it last. The ticket is no longer renewed, and ends with its current lease even if the key
// stays locked for longer. Work that still runs then is cancelled.
//
// While the work of Hold, Lead or Do runs, an error of the class "certainly not executed" changes
// nothing: the lease is still renewed, and Keep may be called again. ErrNotHeld means that the
// lock is lost, or was released.
//
// d is 10 years at most.
func (t *Ticket) Keep(ctx context.Context, d time.Duration) error {
	left, err := t.keep(ctx, d)
	if left > 0 {
		return t.releaseAfter(ctx, left)
	}
	return err
}

func (t *Ticket) keepError(class Class, err error) error {
	return &CallError{Op: "keep", Key: t.key, Class: class, Err: err}
}

// keep has the server keep the key locked until d after its grant. If the caller
// has to do it, it returns for how long.
func (t *Ticket) keep(ctx context.Context, d time.Duration) (left time.Duration, err error) {
	j := t.job.Load()
	if j == nil {
		defer t.endRenewals() // its caller may never release it, and the key would stay locked up to MAX_HOLD
	}
	if d > maxKeep {
		return 0, t.keepError(ClassNotExecuted, &UnsupportedDurationError{Field: "keep", Value: d, Min: 0, Max: maxKeep})
	}
	if t.receivedAt.add(d) <= t.c.exactNow() {
		held := t.Held()
		if err = t.Release(ctx); j != nil && held && !errors.Is(err, ErrNotHeld) {
			j.mayHaveKept.Store(true)
		}
		return 0, err
	}
	maxHold, unknown := t.c.lastMaxHold(ctx)
	t.keepMu.Lock()
	defer t.keepMu.Unlock()
	before, ok := t.beginKeep()
	if !ok {
		return 0, &CallError{Op: "keep", Key: t.key, Class: ClassNotExecuted, Err: ErrNotHeld, Cause: t.lossText()}
	}
	left, err = t.sendKeep(ctx, d, maxHold, unknown)
	t.endKeep(before, err)
	return left, err
}

// beginKeep returns the state before. It fails if the ticket is lost or released: after a crash,
// the server could accept the extension (protocol.md §3.11).
func (t *Ticket) beginKeep() (before ticketState, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if before = t.state; before >= ticketReleasing || t.loss != nil {
		return before, false
	}
	t.state = ticketKeeping
	t.pauseRenewalsLocked()
	return before, true
}

// endKeep is the rows of §9.1 for a keep.
func (t *Ticket) endKeep(before ticketState, err error) {
	j, class := t.job.Load(), ClassOf(err)
	if class == ClassNotGranted {
		_ = t.lose(errFreed)
	}
	if j != nil && (err == nil || class == ClassIndeterminate) {
		j.mayHaveKept.Store(true)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.state != ticketKeeping: // a release has begun
	case err == nil || before == ticketKept:
		t.state = ticketKept
	case class == ClassIndeterminate:
		t.state = ticketKeepDoubtful
	default:
		if t.state = before; j != nil {
			_ = t.maybeRenewLocked() // if the client is closed, the lease stands
		}
	}
}

// sendKeep does what MAX_HOLD allows. unknown says why that is not known.
func (t *Ticket) sendKeep(ctx context.Context, d, maxHold time.Duration, unknown error) (time.Duration, error) {
	c, until, extends := t.c, t.receivedAt.add(d), unknown == nil && d <= maxHold
	t.mu.Lock()
	e, reserve := t.renewer, time.Duration(0)
	if t.renews && t.job.Load() != nil {
		reserve = t.lease / 3 // for the renewal that follows a refusal
	}
	t.mu.Unlock()
	if extends && e != nil {
		select {
		case <-e.done: // if the server got that extension after ours, it would shorten the lease
		case <-ctx.Done():
		}
	}
	end := t.expiry()
	switch {
	case extends && c.exactNow() < end:
		var doubtful bool
		err := t.retryWhileNotStored(ctx, reserve, func() error { return t.extendTo(ctx, until, maxHold, &doubtful) })
		switch {
		case err == nil:
			return 0, nil
		case errors.Is(err, ErrNotHeld):
			return 0, t.keepError(ClassNotGranted, err)
		case errors.Is(err, errBeyondMaxHold) && t.grantedAfter.add(d) <= end.add(t.margin+2*time.Second):
			// MAX_HOLD leaves no whole second, and the lease lasts about as long.
		case doubtful:
			return 0, t.keepError(ClassIndeterminate, err)
		default:
			return 0, t.keepError(ClassNotExecuted, err)
		}
	case t.grantedAfter.add(d) > end.add(t.margin):
		if extends {
			unknown = ErrNotHeld // it must not be extended any more (protocol.md §3.11)
		}
		return 0, t.keepError(ClassNotExecuted, cmp.Or[error](unknown, &MaxHoldError{d, max(t.lease, maxHold)}))
	}
	if until >= end.add(t.margin) { // the lease lasts for d after the grant, and ends before a release would arrive
		return 0, nil
	}
	return max(1, until.sub(c.now())), nil // d may be over by now
}

// extendTo has the server end the lease at until, or up to a second earlier if MAX_HOLD ends then.
// It sets doubtful if a request that failed may have been executed.
func (t *Ticket) extendTo(ctx context.Context, until instant, maxHold time.Duration, doubtful *bool) error {
	end := t.expiry()
	seq, before := t.c.seqs.begin(holdID{t.token, t.key})
	defer t.c.seqs.unref(seq)
	// If an earlier extension stays unanswered, this one is still worth sending, but proves nothing.
	inOrder := t.c.awaitSeq(ctx, before, end.add(-end.sub(t.c.now())/2))
	now := t.c.now()
	lease := time.Duration(ceilSeconds(max(0, until.sub(now)))) * time.Second
	lease = min(lease, t.receivedAt.add(maxHold).sub(now).Truncate(time.Second))
	err := errBeyondMaxHold
	for ; lease > 0 && errors.Is(err, errBeyondMaxHold); lease -= time.Second {
		t.setExpiry(min(end, t.c.now().add(lease))) // the ticket ends no later than the key is free
		k := t.newRenewal(lease, end)
		k.renewal, k.keep, k.seq = false, true, t.c.seqs.ref(seq)
		if _, err = t.extend(ctx, k, t.grantedAfter.add(maxHold)); err == nil && !inOrder {
			*doubtful = true
			return errLateCopy
		}
		*doubtful = *doubtful || errors.Is(err, ErrIndeterminate)
	}
	if err != nil && !*doubtful {
		t.setExpiry(end)
	}
	return err
}

// setExpiry sets the end of a lease that has not ended.
func (t *Ticket) setExpiry(to instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.inLease() {
		t.expiresAt.Store(int64(to))
	}
}

func (t *Ticket) releaseAfter(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return t.Release(ctx)
	case <-ctx.Done():
	case <-t.c.ctx.Done():
	}
	return nil
}
