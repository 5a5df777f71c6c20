package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// renewer is a handle on the goroutine that renews one ticket's lease. A renewal is an automatic lease
// extension.
type renewer struct {
	ctx  context.Context // done when no more renewals are to be sent
	stop context.CancelFunc
	done chan struct{} // closed when the last renewal is answered or given up

	// maxExpiry is the instant at which the hold reaches MAX_HOLD. It follows a lower MAX_HOLD, but not a higher one:
	// the next leader may still have the old value.
	maxExpiry atomic.Int64
}

// AutoExtend has the client renew the lease until the ticket is released, for as long as the server's MAX_HOLD
// (its limit on the total time of a hold) allows (§5). If renewals fail, the ticket's contexts are cancelled
// when the lease expires. Only contexts created after this call follow the renewals. If the ticket's release
// gets no answer, the client goes on sending it until the lease expires, as for Hold (§9.3).
//
// If MAX_HOLD is 0, the error is ErrNoExtensions and the lease is unchanged.
func (t *Ticket) AutoExtend(_ context.Context) error {
	if err := t.autoExtend(); err != nil {
		return &CallError{Op: "extend", Key: t.key, Class: ClassNotExecuted, Err: err}
	}
	return nil
}

func (t *Ticket) autoExtend() error {
	if t.c.lastMaxHold() == 0 {
		return ErrNoExtensions
	}
	return t.enableRenewals()
}

func (t *Ticket) enableRenewals() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renews = true
	return t.maybeSpawnRenewerLocked()
}

// wakeDeferredRenewer starts the renewer, whose start Hold defers (job.go). It reports whether renewals are enabled.
func (t *Ticket) wakeDeferredRenewer() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.maybeSpawnRenewerLocked() // if the client is closed, the lease stands
	return t.renews
}

// hasRenewed reports whether the ticket's renewals have ever begun.
func (t *Ticket) hasRenewed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.renewer != nil
}

// disableRenewals disables renewals for good.
func (t *Ticket) disableRenewals() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renews = false
	t.stopRenewerLocked()
}

// stopRenewerLocked stops the renewer when the ticket leaves ticketHeld or is lost. maybeSpawnRenewerLocked can
// start another.
func (t *Ticket) stopRenewerLocked() {
	if t.renewer != nil {
		t.renewer.stop()
	}
}

// maybeSpawnRenewerLocked starts a renewer, if renewals are enabled, the ticket is held, and none is running.
func (t *Ticket) maybeSpawnRenewerLocked() error {
	needsRenewals := t.isRenewingLocked() && t.loss == nil
	if !needsRenewals {
		return nil
	}
	isRunning := t.renewer != nil && t.renewer.ctx.Err() == nil
	if isRunning {
		return nil
	}
	r := &renewer{done: make(chan struct{})}
	r.ctx, r.stop = context.WithCancel(t.c.life.ctx)
	r.maxExpiry.Store(int64(t.grantedAfter.add(t.c.lastMaxHold())))
	if !t.c.spawn(func() { t.runRenewer(r) }) {
		r.stop()
		return ErrClosed
	}
	t.renewer = r
	return nil
}

// renewal is one attempt of a renewer.
type renewal struct {
	begun     instant
	oldExpiry instant       // the ticket's expiry at begun
	maxExpiry instant       // see renewer.maxExpiry
	lease     time.Duration // what it asks for, in whole seconds
}

// isUseful reports whether the lease still runs, and MAX_HOLD allows a later expiry.
func (n renewal) isUseful() bool {
	return n.begun < n.oldExpiry && n.begun.add(n.lease) > n.oldExpiry
}

// runRenewer is the renewer's loop. It extends the lease every renewalInterval, until r is stopped, the lock
// is lost, or the hold reaches r.maxExpiry.
func (t *Ticket) runRenewer(r *renewer) {
	defer close(r.done)
	for due, again := t.nextRenewal(), true; again; {
		select {
		case <-time.After(due.sub(t.c.now())):
		case <-r.ctx.Done():
		}
		maxExpiry := r.lowerMaxExpiry(t.grantedAfter.add(t.c.lastMaxHold()))
		if r.ctx.Err() != nil { // checked here because select may have chosen the timer
			return
		}
		n := t.planRenewal(maxExpiry)
		if !n.isUseful() {
			t.maybeWarnOfMaxHold(n.oldExpiry.sub(n.begun))
			return
		}
		due, again = t.renew(r, n)
	}
}

// lowerMaxExpiry lowers maxExpiry to limit if that is earlier, and returns it.
func (r *renewer) lowerMaxExpiry(limit instant) instant {
	maxExpiry := min(instant(r.maxExpiry.Load()), limit)
	r.maxExpiry.Store(int64(maxExpiry))
	return maxExpiry
}

// planRenewal returns a renewal that begins now, and asks for as much of the ticket's lease as fits before maxExpiry.
func (t *Ticket) planRenewal(maxExpiry instant) renewal {
	now := t.c.exactNow()
	lease := min(t.lease, maxExpiry.sub(now)).Truncate(time.Second)
	return renewal{begun: now, oldExpiry: t.expiry(), maxExpiry: maxExpiry, lease: lease}
}

func (t *Ticket) maybeWarnOfMaxHold(left time.Duration) {
	if t.AtMaxHold() && t.guardsWork() {
		t.c.log.Warn("ticketing: the server's MAX_HOLD ends the lock", "key", t.key, "in", left)
	}
}

// renew sends a renewal, and records its result. It returns when the next one is due, if one is to follow.
func (t *Ticket) renew(r *renewer, n renewal) (due instant, again bool) {
	sentAt, err := t.extend(t.c.life.ctx, t.newRenewal(n.lease, n.oldExpiry))
	t.noteRenewal(n, sentAt, err)
	t.maybeGiveNotice(n.maxExpiry, errors.Is(err, errBeyondMaxHold))
	if err == nil {
		return sentAt.add(t.renewalInterval()), r.ctx.Err() == nil
	}
	again = t.handleRenewalErr(r, err)
	return max(t.c.now(), n.begun.add(backoffMax)), again
}

// handleRenewalErr logs a failed renewal, and marks the lock as lost if the server says so. It reports whether to retry.
func (t *Ticket) handleRenewalErr(r *renewer, err error) (retry bool) {
	switch {
	case errors.Is(err, ErrNotHeld):
		loss := t.lose(errFreed)
		if loss != nil && t.guardsWork() {
			t.c.log.Warn("ticketing: the lease was lost before its expiry", "key", t.key, "reason", errFreed)
		}
		return false
	case r.ctx.Err() != nil:
		return false
	case errors.Is(err, ErrDenied):
		t.c.log.Warn("ticketing: the lease is no longer extended", "key", t.key, "reason", err)
		return false
	case errors.Is(err, ErrNoExtensions): // the server was restarted with MAX_HOLD=0s
		return false
	}
	t.c.log.Warn("ticketing: the lease is not extended yet", "key", t.key, "reason", err)
	return true
}

// nextRenewal returns when the current lease is due for renewal: one interval after it began, less the margin.
func (t *Ticket) nextRenewal() instant { return t.expiry().add(t.renewalInterval() - t.lease) }

func (t *Ticket) renewalInterval() time.Duration {
	interval := t.lease/3 - t.extraMargin()
	if t.c.cfg.RenewInterval > 0 {
		interval = min(interval, t.c.cfg.RenewInterval)
	}
	if t.isJob {
		interval = min(interval, maxJobRenewalInterval)
	}
	return interval
}

// noteRenewal records the result of a renewal for which the renewer has waited.
func (t *Ticket) noteRenewal(n renewal, sentAt instant, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !errors.Is(err, errNoAnswer) || t.renewalErr == nil { // a timeout does not replace a more telling error
		t.renewalErr = err
	}
	if err != nil {
		return
	}
	leaseEnd := sentAt.add(n.lease)
	t.c.noteLease(leaseEnd)
	// Ticket.Keep stops the renewals, and then waits for this reply. So it still counts, until Keep sets another expiry.
	isExpiryUnchanged := t.expiry() == n.oldExpiry
	if t.isRenewingLocked() || isExpiryUnchanged {
		t.raiseExpiryLocked(leaseEnd)
	}
}

// noteLateRenewal records a confirmation that has arrived after its renewal timed out.
func (t *Ticket) noteLateRenewal(leaseEnd instant) {
	t.c.noteLease(leaseEnd)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isRenewingLocked() {
		t.raiseExpiryLocked(leaseEnd)
	}
}

func (t *Ticket) isRenewingLocked() bool { return t.renews && t.state == ticketHeld }

// raiseExpiryLocked lets the ticket last until its margin before leaseEnd, the end of the server's lease. It neither
// shortens a ticket, nor revives one that has expired.
func (t *Ticket) raiseExpiryLocked(leaseEnd instant) {
	if t.inLease() {
		t.expiresAt.Store(int64(max(t.expiry(), leaseEnd.add(-t.margin()))))
	}
}
