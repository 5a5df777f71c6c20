package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"ticketing.example/client"
)

// holder is one client, with a connection and a key of its own.
type holder struct {
	client   *client.Client
	key      string
	hold     *hold  // the latest grant of key; nil before the first
	probe    *probe // the probe that waits for its grant, or nil
	connects uint64 // how many connections the client had opened at its last probe's grant

	extending bool // tryExtension is running

	probing atomic.Bool // a probe waits or is about to begin; it is read without the lock
}

// hold is one grant of a holder's key.
type hold struct {
	ticket    *client.Ticket
	state     holdState
	deadline  time.Time          // the last confirmed deadline; a loss rewrites that of the ticket
	confirmed time.Time          // when deadline was recorded
	retakeAt  time.Time          // when to release the key and take it again; zero means never
	endedAt   time.Time          // when the state left held
	end       context.CancelFunc // makes the holder release the key
}

type holdState uint8

const (
	held     holdState = iota
	released           // the holder gave the key up while it had it
	lapsed             // the lease was lost, or ran out at MAX_HOLD
)

// recordDeadline notes a grant or a renewal.
func (h *hold) recordDeadline(now time.Time) {
	deadline := h.ticket.Deadline()
	if deadline.Equal(h.deadline) || !h.ticket.Held() { // Held comes last: if it is true, no loss has changed deadline
		return
	}
	h.deadline = now.Add(deadline.Sub(now)) // the same instant, by the wall clock as it is set now
	h.confirmed = now
}

// isValidAt reports whether now is before the last confirmed deadline. Both clocks must agree: the monotonic one
// stops while the machine is suspended, and the wall clock can be set back.
func (h *hold) isValidAt(now time.Time) bool {
	return now.Before(h.deadline) && now.Round(0).Before(h.deadline.Round(0))
}

func (r *Rehearsal) newHolder(i int) (h *holder, err error) {
	h = &holder{key: fmt.Sprint(r.keyPrefix, "held", i)}
	cfg := r.cfg.Client
	cfg.Logger = slog.New(onLog(func() { r.handleClientEvent(h) }))
	h.client, err = client.New(cfg)
	return h, err
}

// keepKey holds the key until the run ends, and takes it again whenever a hold is over. It sends the outcome of the
// first acquire to first, and gives up if that fails.
func (r *Rehearsal) keepKey(h *holder, first chan<- error) {
	err := r.holdOnce(h, startTimeout, func() { first <- nil })
	if err != nil {
		first <- err
		return
	}
	for r.ctx.Err() == nil {
		if err := r.holdOnce(h, time.Hour, func() {}); err != nil {
			r.sleep(retryDelay)
		}
	}
}

// holdOnce returns when a hold is over. It fails only if the key was not granted.
func (r *Rehearsal) holdOnce(h *holder, wait time.Duration, granted func()) error {
	ctx, end := context.WithCancel(r.ctx)
	defer end()
	var current *hold
	known := r.beforeRequest(h)
	err := h.client.Hold(ctx, h.key, func(ctx context.Context, ticket *client.Ticket) error {
		r.verify(ticket, known)
		current = &hold{ticket: ticket, end: end}
		r.beginHold(h, current)
		granted()
		<-ctx.Done()
		r.endHold(current)
		return nil
	}, client.Lease(r.cfg.Lease), client.Wait(wait))
	if current == nil {
		return err
	}
	r.handleRelease(h, err)
	return nil
}

func (r *Rehearsal) beginHold(h *holder, current *hold) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if h.hold == nil {
		h.connects = h.client.Stats().Connects
	}
	h.hold = current
	current.recordDeadline(time.Now())
}

// endHold runs before the release is sent.
func (r *Rehearsal) endHold(current *hold) {
	r.mu.Lock()
	defer r.mu.Unlock()
	current.state, current.endedAt = lapsed, time.Now()
	if current.ticket.Held() {
		current.state = released
	}
	if current.ticket.AtMaxHold() {
		r.result.AtMaxHold++
	} else if current.state == lapsed {
		r.countLoss(current, current.ticket.RenewalErr())
	}
}

// handleRelease accounts for the error of a Hold whose key was granted.
//
// "Not held" means that the server had forgotten the lock, and no renewal had shown it. That is a loss only if the server
// grants keys: after a crash, a single node protects the locks that it has forgotten by granting none.
func (r *Rehearsal) handleRelease(h *holder, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	current := h.hold
	if err == nil || current.state != released {
		return
	}
	notHeld := errors.Is(err, client.ErrNotHeld)
	served := h.probe == nil
	switch {
	case notHeld && served && current.isValidAt(time.Now()):
		r.countLoss(current, err)
	case !notHeld && r.phase == releasing:
		r.result.Unreleased++
	}
}

func (r *Rehearsal) countLoss(lost *hold, cause error) {
	r.result.LeasesLost++
	r.result.LeastLeaseLeft = 0
	if r.result.FirstLoss == "" && cause != nil {
		r.result.FirstLoss = cause.Error()
	}
	if o := r.outageThatCost(lost); o != nil {
		o.LeasesLost++
		o.LeastLeaseLeft = 0
	}
}

// spreadRenewals has each holder but the first take its key again, at even steps within one renewal interval.
// Clients that start together, or come out of a long outage, also renew together. An outage would then cost all of them
// their leases or none, unlike real jobs.
func (r *Rehearsal) spreadRenewals(now time.Time) {
	step := r.renewalInterval() / time.Duration(len(r.holders))
	for i := 1; i < len(r.holders); i++ {
		r.holders[i].hold.retakeAt = now.Add(time.Duration(i) * step)
	}
}

// renewalInterval is how often the client library renews a lease.
func (r *Rehearsal) renewalInterval() time.Duration { return r.cfg.Lease / 3 }
