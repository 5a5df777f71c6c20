package client

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// leaseContext is a context that is cancelled when its ticket expires or is lost. A timer alone would be late:
// briefly after the process was stopped, and by the whole duration after the machine was suspended. So Err
// compares the expiry with the client's clock, and a periodic poll does so for callers that only watch Done.
type leaseContext struct {
	parent context.Context
	ticket *Ticket
	next   *leaseContext // link in Ticket.contexts; guarded by Ticket.mu
	lazy   atomic.Pointer[cancelable]

	renews        bool // the lease is renewed, so the context has no deadline, and poll also runs at each expiry
	detailedCause bool // the cause wraps ErrLeaseExpired with the reason for the loss
}

// cancelable is the standard context inside a leaseContext. It is created on first use, so that work that ignores
// its context does not pay for it.
type cancelable struct {
	context.Context
	cancel context.CancelCauseFunc
}

// cancelledBeforeUse marks a leaseContext that was cancelled before its cancelable was created.
var cancelledBeforeUse = &cancelable{}

// inner returns the cancelable, and creates it on first use.
func (l *leaseContext) inner() *cancelable {
	for {
		old := l.lazy.Load()
		if old != nil && old != cancelledBeforeUse {
			return old
		}
		var c cancelable
		c.Context, c.cancel = context.WithCancelCause(l.parent)
		if old == cancelledBeforeUse {
			c.cancel(nil)
		}
		if l.lazy.CompareAndSwap(old, &c) {
			return &c
		}
		c.cancel(nil)
	}
}

func (l *leaseContext) Done() <-chan struct{}       { return l.inner().Done() }
func (l *leaseContext) Deadline() (time.Time, bool) { return l.inner().Deadline() }

// register adds l to its ticket's contexts, which are cancelled if the lock is lost.
func (l *leaseContext) register() {
	t := l.ticket
	t.mu.Lock()
	defer t.mu.Unlock()
	l.next, t.contexts = t.contexts, l
}

// cancel cancels the context, without creating its cancelable, and unregisters it from the ticket.
func (l *leaseContext) cancel() {
	if !l.lazy.CompareAndSwap(nil, cancelledBeforeUse) {
		l.inner().cancel(nil)
	}
	t := l.ticket
	t.mu.Lock()
	defer t.mu.Unlock()
	for link := &t.contexts; *link != nil; link = &(*link).next {
		if *link == l {
			*link = l.next
			return
		}
	}
}

func newLeaseContext(parent context.Context, t *Ticket) (context.Context, context.CancelFunc) {
	l := &leaseContext{parent: parent, ticket: t, renews: t.wakeDeferredRenewer()}
	stop := func() {}
	c := l.inner()
	if !l.renews {
		// No other goroutine has l yet. c.cancel still cancels the wrapped context, so end can set a cause.
		c.Context, stop = context.WithDeadlineCause(c.Context, t.Deadline(), ErrLeaseExpired)
	}
	l.register()
	timer := time.AfterFunc(l.pollDelay(), l.poll)
	if l.renews {
		_ = l.Err() // cancels l if the lease has expired already
	}
	return l, func() {
		timer.Stop()
		stop()
		l.cancel()
	}
}

// end cancels the context because the lease has expired or is lost. loss is nil if the ticket was released
// before.
func (l *leaseContext) end(loss error) {
	if l.detailedCause && loss != nil {
		l.inner().cancel(l.ticket.lossError(loss))
	} else {
		l.inner().cancel(ErrLeaseExpired)
	}
}

type leaseContextKey struct{}

// Value also lets heldByCaller find the innermost leaseContext.
func (l *leaseContext) Value(key any) any {
	if key == (leaseContextKey{}) {
		return l
	}
	return l.inner().Value(key)
}

// heldByCaller reports whether ctx derives from a held ticket that has one of the space-separated keys, while that
// ticket or the new acquire is exclusive (limit 1). The caller would then wait for itself (§8.3).
func (c *Client) heldByCaller(ctx context.Context, keys string, limit uint16) bool {
	for {
		l, ok := ctx.Value(leaseContextKey{}).(*leaseContext)
		if !ok {
			return false
		}
		if t := l.ticket; t.c == c && (limit == 1 || t.limit == 1) {
			for key := range strings.SplitSeq(keys, " ") {
				if slices.Contains(t.Keys(), key) && t.Held() {
					return true
				}
			}
		}
		ctx = l.parent
	}
}

// Err checks the clock, so it is as exact as Ticket.Held.
func (l *leaseContext) Err() error {
	if outer, ok := l.parent.(*leaseContext); ok && outer.Err() != nil {
		<-l.Done() // the parent's cancellation is about to reach l
	}
	if l.inner().Err() == nil && !l.ticket.inLease() {
		if deadline, _ := l.Deadline(); l.renews || time.Now().Before(deadline) {
			l.end(l.ticket.lost()) // l has no deadline timer, or a suspension has delayed it
		} else {
			<-l.Done() // the timer is about to fire
		}
	}
	return l.inner().Err()
}

// poll cancels the context after its expiry even if the work never calls Err. It reschedules itself.
func (l *leaseContext) poll() {
	if l.Err() != nil {
		return
	}
	time.AfterFunc(l.pollDelay(), l.poll)
}

func (l *leaseContext) pollDelay() time.Duration {
	if l.renews {
		return min(contextPollInterval, l.ticket.expiry().sub(l.ticket.c.now()))
	}
	return contextPollInterval
}
