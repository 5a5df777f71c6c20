package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ticketing.example/codec"
)

// extension is the work of extending one ticket's lease again and again.
type extension struct {
	ctx  context.Context // ends when no more extensions are to be sent; with the cause ErrLeaseExpired if the key is lost
	stop context.CancelCauseFunc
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
	most, err := t.c.lastMaxHold(ctx)
	if err == nil && most == 0 {
		err = ErrNoExtensions
	}
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.startExtendingLocked()
}

// currentExtension returns the ticket's extension, or nil. It starts one that Hold has put off.
func (t *Ticket) currentExtension() *extension {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.extendLater {
		_ = t.startExtendingLocked() // if the client is closed, the lease stands
	}
	return t.extension
}

func (t *Ticket) startExtendingLocked() error {
	if t.extension != nil || t.state != ticketHeld {
		return nil
	}
	most, _ := t.c.knownMaxHold()
	e := &extension{done: make(chan struct{})}
	e.ctx, e.stop = context.WithCancelCause(t.c.ctx)
	if !t.c.spawn(func() { t.extendUntil(e, t.granted.add(most)) }) {
		return ErrClosed
	}
	t.extension = e
	return nil
}

// maxHoldEnd returns when the client may hold the key no longer. Usually MAX_HOLD is known. After
// a restart of the server, the question may take half of what is left of the lease.
func (t *Ticket) maxHoldEnd(ctx context.Context) instant {
	ctx, cancel := context.WithTimeout(ctx, t.end().sub(t.c.now())/2)
	defer cancel()
	most, err := t.c.lastMaxHold(ctx)
	if err != nil {
		return never
	}
	return t.granted.add(most)
}

// extendUntil extends the lease whenever a third of it has passed, until e is stopped or
// the key would be held beyond the limit.
func (t *Ticket) extendUntil(e *extension, limit instant) {
	defer close(e.done)
	c := t.c
	for next := t.end().add(-2 * t.lease / 3); ; {
		select {
		case <-time.After(next.sub(c.now())):
		case <-e.ctx.Done():
		}
		limit = min(limit, t.maxHoldEnd(e.ctx))
		if e.ctx.Err() != nil { // also when the timer was as quick
			return
		}
		now, end := c.exactNow(), t.end()
		lease := min(t.lease, limit.sub(now)).Truncate(time.Second)
		if now >= end || now.add(lease) <= end {
			if t.AtMaxHold() {
				c.log.Warn("ticketing: the server's MAX_HOLD ends the lock", "key", t.key, "in", end.sub(now))
			}
			return // too late; or nothing is left of MAX_HOLD
		}
		since, err := t.extend(c.ctx, t.newRenewal(lease, end), limit)
		next = since.add(t.lease / 3)
		if err == nil { // unless Keep has set another end by now
			c.noteLease(since.add(lease))
			t.ends.CompareAndSwap(int64(end), int64(since.add(lease-t.margin)))
			t.renewed(since.add(lease)) // if a late answer has changed the end
		}
		switch server, _ := errors.AsType[*ServerError](err); {
		case e.ctx.Err() != nil:
			return
		case err == nil:
		case errors.Is(err, ErrNotHeld):
			c.log.Warn("ticketing: the lease was lost before its expiry", "key", t.key)
			t.ends.Store(int64(now))
			e.stop(ErrLeaseExpired)
			return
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

// renewed notes that a lease which is still being extended lasts at least that long. The answer to
// a renewal that was given up counts too: an older server with a slow disk answers none in time.
func (t *Ticket) renewed(until instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if end := t.end(); t.extension != nil && t.extension.ctx.Err() == nil && t.c.now() < end {
		t.ends.CompareAndSwap(int64(end), int64(max(end, until.add(-t.margin))))
		t.c.noteLease(until)
	}
}

// newExtension returns a call that has the server begin a new lease, of whole seconds.
func (c *Client) newExtension(key string, token uint64, lease time.Duration, limit uint16, name string) *call {
	patience := releaseLimit
	if lease > maxLease || c.level.Load() == levelOrdered { // it may wait for the disk
		patience = 3 * storeLimit
	}
	k := c.newCall(kindExtend, token, key, c.now().add(patience))
	k.seconds, k.limit, k.name, k.needsHold = uint32(ceilSeconds(lease)), limit, name, anyHold
	if limit > 1 {
		k.needsLevel = levelExtended
	}
	return k
}

// newRenewal returns an extension of the ticket that is not sent after end.
func (t *Ticket) newRenewal(lease time.Duration, end instant) *call {
	k := t.c.newExtension(t.key, t.token, lease, t.limit, t.name)
	k.extends, k.renewal, k.askedHold, k.deadline = t, true, true, min(k.deadline, end)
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
	if most, known := c.knownMaxHold(); known {
		limit = min(limit, t.granted.add(most))
	}
	switch r.verdict {
	case verdictClosed, verdictRefused:
		return 0, r.cause
	case verdictExtended:
		return r.since, nil
	case verdictNotHeld:
		if c.level.Load() == levelOrdered || c.now().add(time.Duration(r.seconds)*time.Second) <= limit {
			return 0, ErrNotHeld
		}
		r.cause = errBeyondMaxHold
	}
	return 0, fmt.Errorf("%w: %w", ErrIndeterminate, r.cause)
}

// whileUnstored repeats an extension that the server's disk cannot store, for as long as one that
// waits for the disk has, and not beyond the lease (§7.9).
func (t *Ticket) whileUnstored(ctx context.Context, extend func() error) error {
	for limit := t.c.now().add(3 * storeLimit); ; {
		err := extend()
		next := t.c.now().add(repeatAfter)
		if !errors.Is(err, unstored{}) || next >= min(limit, t.end()) {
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
