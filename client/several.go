package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Tickets are grants of several keys, sorted by key.
type Tickets []*Ticket

// Get returns the ticket of a key, or nil.
func (all Tickets) Get(key string) *Ticket {
	for _, t := range all {
		if t.key == key {
			return t
		}
	}
	return nil
}

// AcquireAll acquires several keys, and returns all of them or none. It acquires them one after another in byte
// order, so that clients which need the same keys never deadlock. The wait applies to the whole call, and every
// lease must have minWorkBudget left at its end. It does not renew without [AutoExtend]; [Client.HoldSet] does.
//
// The lease of the first key runs while the others are awaited: choose a lease that is longer than the wait, or
// AutoExtend.
func (c *Client) AcquireAll(ctx context.Context, keys []string, minWorkBudget time.Duration, opts ...Option) (Tickets, error) {
	sorted := slices.Sorted(slices.Values(keys))
	if len(sorted) == 0 {
		return nil, acquireError("", ClassNotExecuted, errors.New("no key is given"), nil)
	}
	var params acquireParams
	for i, key := range sorted {
		var err error
		if params, err = validateParams(key, minWorkBudget, opts, acquireFlags{}); err == nil && i > 0 && key == sorted[i-1] {
			err = &InvalidKeyError{Key: key, Reason: "is given twice"}
		}
		if err != nil {
			return nil, acquireError(key, ClassNotExecuted, err, nil)
		}
	}
	c.pending.Add(1)
	defer c.endPending()
	deadline := c.deadline(params)
	var all Tickets
	for _, key := range sorted {
		ticket, err := c.acquire(ctx, key, params, minWorkBudget, deadline)
		if err != nil {
			all.releaseInBackground()
			return nil, err
		}
		all = append(all, ticket)
	}
	for _, t := range all {
		if err := t.checkBudget(minWorkBudget); err != nil {
			all.releaseInBackground()
			return nil, acquireError(t.key, ClassIndeterminate, err, nil)
		}
	}
	return all, nil
}

// DoAll is Do for several keys. It does not renew without [AutoExtend]; [Client.HoldSet] does.
func (c *Client) DoAll(ctx context.Context, keys []string, minWorkBudget time.Duration, fn func(context.Context, Tickets) error, opts ...Option) error {
	all, err := c.AcquireAll(ctx, keys, minWorkBudget, opts...)
	if err != nil {
		return err
	}
	return c.beginJob(ctx, formDo, all...).run(keepOf(opts), func(ctx context.Context) error { return fn(ctx, all) })
}

// Release releases the keys in reverse order, and returns their joined errors. All releases share one timeout
// of 5 s.
func (all Tickets) Release(ctx context.Context) error {
	if len(all) == 1 {
		return all[0].Release(ctx)
	}
	noWait, cancel := context.WithCancel(ctx)
	cancel()
	for _, t := range slices.Backward(all) {
		_ = t.Release(noWait) // only starts the release, so that all run at once
	}
	var failed error
	for _, t := range slices.Backward(all) {
		failed = errors.Join(failed, t.awaitRelease(ctx))
	}
	return failed
}

// Held reports whether every key is certainly held.
func (all Tickets) Held() bool {
	return !slices.ContainsFunc(all, func(t *Ticket) bool { return !t.Held() })
}

// Context returns a context that is cancelled with parent, or when the first lease expires.
func (all Tickets) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancels := parent, []context.CancelFunc{}
	for _, t := range all {
		held, cancel := t.Context(ctx)
		ctx, cancels = held, append(cancels, cancel)
	}
	return ctx, func() {
		for _, cancel := range slices.Backward(cancels) {
			cancel()
		}
	}
}

func (all Tickets) releaseInBackground() {
	for _, t := range slices.Backward(all) {
		t.releaseInBackground()
	}
}

func (t *Ticket) releaseInBackground() {
	t.mu.Lock()
	t.stopRenewerLocked()
	// No extension may follow the release. A compensating release reports nothing back, so its outcome stays unknown.
	t.state = ticketDoubtfulRelease
	t.mu.Unlock()
	t.c.compensate(t.key, t.token)
}

// acquireSlot implements the option Slots, a semaphore: it acquires one of the keys key/1 to key/n (§6). First it
// tries each without waiting. Then it waits for all at once, takes the first grant, and releases any others.
func (c *Client) acquireSlot(ctx context.Context, key string, params acquireParams, budget time.Duration, deadline instant) (*Ticket, error) {
	n, wait := params.slots, params.wait
	slot := func(i int) string { return key + "/" + strconv.Itoa(i+1) }
	params.slots, params.wait, params.flags.nameHolder = 0, 0, false
	var err, refused error // refused is the error of a slot that may be free
	for i, first := 0, rand.N(n); i < n; i++ {
		var ticket *Ticket
		ticket, err = c.acquire(ctx, slot((first+i)%n), params, budget, deadline)
		// Go on to the next slot only after "not granted", or if the server grants nothing yet after a crash.
		if err == nil || ClassOf(err) != ClassNotGranted && !errors.Is(err, paused{}) {
			return ticket, err
		}
		if !errors.Is(err, ErrHeld) {
			refused = err
		}
	}
	if wait == 0 {
		return nil, downgradeErrHeld(err, refused)
	}
	allWereHeld := refused == nil // if so, ErrBusy below only means that a slot's queue is full
	refused = nil
	params.wait = wait
	waiting, stop := context.WithCancel(ctx)
	defer stop()
	type result struct {
		ticket *Ticket
		err    error
	}
	results := make(chan result, n)
	for i := range n {
		go func() {
			ticket, err := c.acquire(waiting, slot(i), params, budget, deadline)
			results <- result{ticket, err}
		}()
	}
	var taken *Ticket
	decided := false // set by the first grant, or the first indeterminate attempt
	for range n {
		r := <-results
		switch {
		case !decided:
			taken, err = r.ticket, r.err
			if decided = taken != nil || ClassOf(err) == ClassIndeterminate; decided {
				stop()
			} else if !errors.Is(err, ErrHeld) && (!allWereHeld || !errors.Is(err, ErrBusy)) {
				refused = err
			}
		case r.ticket != nil:
			r.ticket.releaseInBackground()
		}
	}
	return taken, downgradeErrHeld(err, refused)
}

// downgradeErrHeld returns err, but turns ErrHeld into a plain timeout if another slot was refused.
func downgradeErrHeld(err, refused error) error {
	timeout, ok := errors.AsType[*CallError](err)
	if !ok || refused == nil || !errors.Is(err, ErrHeld) {
		return err
	}
	other := strings.TrimPrefix(refused.Error(), "ticketing: ")
	// Only an unwrapped ErrTimeout matches ErrHeld.
	return acquireError(timeout.Key, ClassNotGranted, fmt.Errorf("%w", ErrTimeout), errors.New("another slot may be free: "+other))
}

// checkSlots validates n, and the longest of the slot keys.
func checkSlots(key string, n int) error {
	if n < 1 || n > maxSlots {
		return fmt.Errorf("%d slots: must be 1 to %d", n, maxSlots)
	}
	return checkKey(key + "/" + strconv.Itoa(n))
}
