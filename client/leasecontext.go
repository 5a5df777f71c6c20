package client

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// leaseContext is the context of a ticket. Its timer does as long as the process
// runs. After a pause the timer is late: by an instant when the process was
// stopped, and for good when the machine was suspended.
type leaseContext struct {
	parent context.Context
	ticket *Ticket
	next   *leaseContext // in the ticket's list, under its lock
	lazy   atomic.Pointer[cancelable]

	renews        bool // the lease is extended: the context has no deadline, and polls at the end that the lease has by then
	detailedCause bool // the cause wraps ErrLeaseExpired, and says why
}

// cancelable is what a leaseContext is made of, when it is first used. Short work may never do that.
type cancelable struct {
	context.Context
	cancel context.CancelCauseFunc
}

// cancelledBeforeUse stands for the cancelable of a context that was cancelled before its first use.
var cancelledBeforeUse = &cancelable{}

func (l *leaseContext) inner() *cancelable {
	for {
		old := l.lazy.Load()
		if old != nil && old != cancelledBeforeUse {
			return old
		}
		var c cancelable
		if c.Context, c.cancel = context.WithCancelCause(l.parent); old == cancelledBeforeUse {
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

// register has the ticket end the context if it is lost.
func (l *leaseContext) register() {
	t := l.ticket
	t.mu.Lock()
	defer t.mu.Unlock()
	l.next, t.contexts = t.contexts, l
}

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
	l := &leaseContext{parent: parent, ticket: t, renews: t.maybeRenew()}
	stop := func() {}
	if c := l.inner(); !l.renews {
		c.Context, stop = context.WithDeadlineCause(c.Context, t.Deadline(), ErrLeaseExpired)
	}
	l.register()
	timer := time.AfterFunc(l.pollDelay(), l.poll)
	if l.renews {
		_ = l.Err() // the lease may have ended
	}
	return l, func() {
		timer.Stop()
		stop()
		l.cancel()
	}
}

// end ends the context because of the lease. loss is nil if the ticket was released before.
func (l *leaseContext) end(loss error) {
	if l.detailedCause && loss != nil {
		l.inner().cancel(l.ticket.lossError(loss))
	} else {
		l.inner().cancel(ErrLeaseExpired)
	}
}

type leaseContextKey struct{}

// Value finds the innermost leaseContext for heldByCaller.
func (l *leaseContext) Value(key any) any {
	if key == (leaseContextKey{}) {
		return l
	}
	return l.inner().Value(key)
}

// heldByCaller reports whether ctx derives from a ticket that an acquire would have to wait for (§8.3).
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

// Err is as exact as Ticket.Held.
func (l *leaseContext) Err() error {
	if outer, ok := l.parent.(*leaseContext); ok && outer.Err() != nil {
		<-l.Done() // it is about to end, too
	}
	if l.inner().Err() == nil && !l.ticket.inLease() {
		if deadline, _ := l.Deadline(); l.renews || time.Now().Before(deadline) {
			l.end(l.ticket.lost()) // there is no timer, or the machine was suspended
		} else {
			<-l.Done() // the timer is about to fire
		}
	}
	return l.inner().Err()
}

// poll ends the context after a suspension if Err is not called.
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
