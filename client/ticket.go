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
	c        *Client
	key      string
	token    uint64
	limit    uint16 // of the acquire
	name     string // of the acquire; empty: the client's
	lease    time.Duration
	margin   time.Duration // the ticket ends so much earlier than the lease (Hold, Lead)
	granted  instant       // not later than the grant
	received instant       // not earlier than the grant
	ends     atomic.Int64  // an instant; extensions change it
	awaited  atomic.Bool   // Close waits for its cancelled work
	ofHold   bool          // Hold, unlike Do, does not release a key that its work has kept
	kept     atomic.Bool   // a call of Keep has succeeded

	mu     sync.Mutex
	state  ticketState
	resent bool          // a release was sent and its answer never seen
	joined chan struct{} // made by a Release that finds another under way; closed when that ends
	err    error         // of the last release that ended

	extension   *extension // nil if the lease never was extended
	extendLater bool       // Hold starts the extension only when the work has lasted for a while
}

type ticketState uint8

const (
	ticketHeld      ticketState = iota // not released, as far as known
	ticketReleasing                    // a release is under way, with or without its caller
	ticketReleased                     // the server said R. Final.
	ticketNotHeld                      // the server said N. Final.
)

// Key returns the key; of a set, its keys with spaces between them.
func (t *Ticket) Key() string { return t.key }

// Token returns the fencing token: at least 1, and greater than that of every
// earlier grant of the server. Give it along with every write that the key
// protects; the package documentation shows how a store rejects a stale one.
func (t *Ticket) Token() uint64 { return t.token }

// Held reports whether the key is certainly this ticket's: no release was called,
// and the lease has not ended. It is right in the first statement after a pause,
// also when the process was stopped or the machine suspended.
func (t *Ticket) Held() bool { return t.unreleased() && t.inLease() }

// unreleased reports whether no release can have been sent.
func (t *Ticket) unreleased() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state == ticketHeld && !t.resent
}

func (t *Ticket) inLease() bool { return t.c.exactNow() < t.end() }

func (t *Ticket) end() instant { return instant(t.ends.Load()) }

// Deadline returns when the lease ends at the earliest: it counts from a moment
// that was before the grant (§2.11). It carries a monotonic reading: the wall
// clock may change.
func (t *Ticket) Deadline() time.Time {
	t.c.noticeSuspension()
	return t.c.time(t.end())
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
	t.mu.Lock()
	if t.state != ticketHeld {
		t.mu.Unlock()
		return t.released(ctx)
	}
	t.state = ticketReleasing
	t.endExtensionLocked()
	resent := t.resent
	t.mu.Unlock()
	return t.c.release(ctx, t.key, t.token, t, resent)
}

// ReleaseConfirmed reports whether the server has said that the ticket held the key until
// its release. It is false after a successful release that had to be sent again and found
// the key gone: either the first one was executed, or the server lost the lock in a restart.
func (t *Ticket) ReleaseConfirmed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state == ticketReleased
}

// released returns the result of the last release, and waits for it if that is under way.
func (t *Ticket) released(ctx context.Context) error {
	t.mu.Lock()
	if t.state != ticketReleasing {
		defer t.mu.Unlock()
		return t.err
	}
	if t.joined == nil {
		t.joined = make(chan struct{})
	}
	joined := t.joined
	t.mu.Unlock()
	select {
	case <-joined:
		t.mu.Lock()
		defer t.mu.Unlock()
		return t.err
	case <-ctx.Done():
		return releaseError(t.key, ClassIndeterminate, ErrIndeterminate, causeOf(ctx))
	}
}

// settle takes over the outcome of a release, whether its caller is still
// there or not.
func (t *Ticket) settle(k *call) {
	err := k.releaseResult()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
	switch k.verdict {
	case verdictReleased:
		t.state = ticketReleased
	case verdictNotHeld, verdictUnconfirmed:
		t.state = ticketNotHeld
	default:
		t.state = ticketHeld
		t.resent = true
	}
	t.wakeJoined()
}

// reopen notes that a release was not even queued.
func (t *Ticket) reopen(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err, t.state = err, ticketHeld
	t.wakeJoined()
}

func (t *Ticket) wakeJoined() {
	if t.joined != nil {
		close(t.joined)
		t.joined = nil
	}
}

// endExtension lets the lease end as it stands. It returns what it has ended, if anything.
func (t *Ticket) endExtension() *extension {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endExtensionLocked()
	return t.extension
}

func (t *Ticket) endExtensionLocked() {
	t.extendLater = false
	if t.extension != nil {
		t.extension.stop(nil)
	}
}
