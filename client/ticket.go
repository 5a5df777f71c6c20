package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Ticket is a grant: its owner may be in the critical section until its Deadline,
// or until it is released. It is safe for concurrent use.
type Ticket struct {
	c            *Client
	key          string
	token        uint64
	limit        uint16 // of the acquire
	holderName   string // of the acquire; empty: the client's
	lease        time.Duration
	margin       time.Duration       // the ticket ends so much earlier than the lease (Hold, Lead)
	grantedAfter instant             // not later than the grant
	receivedAt   instant             // not earlier than the grant
	expiresAt    atomic.Int64        // an instant; extensions change it
	job          atomic.Pointer[job] // nil: its caller ends it

	keepMu sync.Mutex // one keep at a time

	mu          sync.Mutex
	state       ticketState
	loss        error         // why the lock was lost, or nil. A lost ticket can still be released
	contexts    *leaseContext // a list of those that are not cancelled
	releaseDone chan struct{} // made by a Release that finds another in flight; closed when that ends
	releaseErr  error         // of the last release that ended
	wasKept     bool          // a keep may have been executed before the first release

	renews     bool     // the lease is renewed whenever the state is ticketHeld
	renewer    *renewer // the last one; nil if none has begun
	renewalErr error    // why the last renewal failed, or nil
}

// ticketState is a state of §9. Release leaves each one before ticketReleasing, for good.
type ticketState uint8

const (
	ticketHeld            ticketState = iota
	ticketKeeping                     // a keep is in flight; if it is refused, the state before returns
	ticketKept                        // a keep has succeeded
	ticketKeepDoubtful                // a keep may have been executed
	ticketReleasing                   // a release is in flight, with or without its caller
	ticketReleaseDoubtful             // a release has failed, and may have been executed. Release sends another
	ticketReleased                    // the server said R. Final.
	ticketNotHeld                     // the server said N. Final.
)

func (t *Ticket) is(state ticketState) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state == state
}

// Key returns the key; of a set, its keys with spaces between them.
func (t *Ticket) Key() string { return t.key }

// Token returns the fencing token: at least 1, and greater than that of every
// earlier grant of the server. Give it along with every write that the key
// protects; the package documentation shows how a store rejects a stale one.
func (t *Ticket) Token() uint64 { return t.token }

// Held reports whether the key is certainly this ticket's: no release was called,
// and the lease has not ended. It is right in the first statement after a pause,
// also when the process was stopped or the machine suspended.
func (t *Ticket) Held() bool {
	t.mu.Lock() // a renewal never revives a lease that was seen to have ended
	defer t.mu.Unlock()
	return t.state < ticketReleasing && t.inLease()
}

// unreleased reports whether no release can have been sent.
func (t *Ticket) unreleased() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state < ticketReleasing
}

func (t *Ticket) inLease() bool { return t.c.exactNow() < t.expiry() }

func (t *Ticket) expiry() instant { return instant(t.expiresAt.Load()) }

// Deadline returns when the lease ends at the earliest: it counts from a moment
// that was before the grant (§2.11). It carries a monotonic reading: the wall
// clock may change.
func (t *Ticket) Deadline() time.Time {
	t.c.noticeSuspension()
	return t.c.time(t.expiry())
}

// Context returns a context that ends with parent, or at the lease's deadline
// with the cause ErrLeaseExpired, whichever is first. Its Err is as exact as
// Held. Releasing the ticket does not end it; call the CancelFunc when the work
// is done.
func (t *Ticket) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return newLeaseContext(parent, t)
}

// Release gives the key back. See Client.Release for ctx, the 5 s and the
// errors. Once the server has said that the key is released, further calls
// return nil and send nothing. A call while another is under way waits for that
// one's result; after a release that got no answer, the next call sends another.
func (t *Ticket) Release(ctx context.Context) error {
	if t.job.Load() != nil {
		_ = t.lost() // the release does not undo a loss that nobody has noticed
	}
	t.mu.Lock()
	resent := t.state == ticketReleaseDoubtful
	if t.state >= ticketReleasing && !resent {
		t.mu.Unlock()
		return t.awaitRelease(ctx)
	}
	t.wasKept = t.wasKept || t.state != ticketHeld && !resent
	t.state = ticketReleasing
	t.pauseRenewalsLocked()
	t.mu.Unlock()
	return t.c.release(ctx, t.key, t.token, t, resent)
}

// ReleaseConfirmed reports whether the server has said that the ticket held the key until
// its release. It is false after a successful release that had to be sent again and found
// the key gone: either the first one was executed, or the server lost the lock in a restart.
func (t *Ticket) ReleaseConfirmed() bool {
	return t.is(ticketReleased)
}

// awaitRelease returns the result of the last release, and waits for it if that is under way.
func (t *Ticket) awaitRelease(ctx context.Context) error {
	t.mu.Lock()
	if t.state != ticketReleasing {
		defer t.mu.Unlock()
		return t.releaseErr
	}
	if t.releaseDone == nil {
		t.releaseDone = make(chan struct{})
	}
	joined := t.releaseDone
	t.mu.Unlock()
	select {
	case <-joined:
		t.mu.Lock()
		defer t.mu.Unlock()
		return t.releaseErr
	case <-ctx.Done():
		return releaseError(t.key, ClassIndeterminate, ErrIndeterminate, causeOf(ctx))
	}
}

// completeRelease takes over the outcome of a release, whether its caller is still
// there or not.
func (t *Ticket) completeRelease(k *call) {
	err := k.releaseResult()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.releaseErr = err
	switch k.outcome {
	case outcomeReleased:
		t.state = ticketReleased
	case outcomeUnconfirmed:
		t.state = ticketNotHeld
	case outcomeNotHeld: // the error of the release tells the work
		if t.state = ticketNotHeld; t.loss == nil {
			t.loss = ErrNotHeld
		}
	default:
		t.state = ticketReleaseDoubtful
	}
	t.signalReleaseDone()
}

// failRelease notes that a release was not even queued.
func (t *Ticket) failRelease(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.releaseErr, t.state = err, ticketReleaseDoubtful
	t.signalReleaseDone()
}

func (t *Ticket) signalReleaseDone() {
	if t.releaseDone != nil {
		close(t.releaseDone)
		t.releaseDone = nil
	}
}
