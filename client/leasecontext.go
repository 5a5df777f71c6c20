package client

import (
	"context"
	"slices"
	"strings"
	"time"
)

// leaseContext is the context of a ticket. Its timer does as long as the process
// runs. After a pause the timer is late: by an instant when the process was
// stopped, and for good when the machine was suspended.
type leaseContext struct {
	context.Context
	outer    *leaseContext // the parent, if it is the context of another ticket
	ticket   *Ticket
	expire   context.CancelCauseFunc
	next     *leaseContext // in the ticket's list, under its lock
	moves    bool          // the lease is extended: the context has no deadline, and polls at the end that the lease has by then
	explains bool          // the cause wraps ErrLeaseExpired, and says why
	timer    *time.Timer   // of the first poll
}

func (l *leaseContext) init(parent context.Context) {
	l.outer, _ = parent.(*leaseContext)
	l.Context, l.expire = context.WithCancelCause(parent)
	t := l.ticket
	t.mu.Lock()
	defer t.mu.Unlock()
	l.next, t.contexts = t.contexts, l
}

func (l *leaseContext) cancel() {
	l.timer.Stop()
	l.expire(nil)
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
	l := &leaseContext{ticket: t, moves: t.maybeRenew()}
	l.init(parent)
	if l.moves {
		l.timer = time.AfterFunc(l.pause(), l.poll)
		_ = l.Err() // the lease may have ended
		return l, l.cancel
	}
	held, cancel := context.WithDeadlineCause(l.Context, t.Deadline(), ErrLeaseExpired)
	l.Context = held
	l.timer = time.AfterFunc(contextPoll, l.poll)
	return l, func() {
		cancel()
		l.cancel()
	}
}

// newHoldContext starts the renewals only when the work has lasted for a while. Most jobs are short:
// they need no goroutine, and only this timer.
func newHoldContext(parent context.Context, t *Ticket) *leaseContext {
	l := &leaseContext{ticket: t, moves: true, explains: true}
	l.init(parent)
	l.timer = time.AfterFunc(min(contextPoll, t.end().sub(t.received)+t.renewalInterval()-t.lease), func() {
		t.maybeRenew()
		l.poll()
	})
	return l
}

// end ends the context because of the lease. loss is nil if the ticket was released before.
func (l *leaseContext) end(loss error) {
	if l.explains && loss != nil {
		l.expire(l.ticket.lossError(loss))
	} else {
		l.expire(ErrLeaseExpired)
	}
}

type leaseContextKey struct{}

// Value finds the innermost leaseContext for heldAround.
func (l *leaseContext) Value(key any) any {
	if key == (leaseContextKey{}) {
		return l
	}
	return l.Context.Value(key)
}

// heldAround reports whether ctx derives from a ticket that an acquire would have to wait for (§8.3).
func (c *Client) heldAround(ctx context.Context, keys string, limit uint16) bool {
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
		ctx = l.Context
	}
}

// Err is as exact as Ticket.Held.
func (l *leaseContext) Err() error {
	if l.outer != nil && l.outer.Err() != nil {
		<-l.Done() // it is about to end, too
	}
	if l.Context.Err() == nil && !l.ticket.inLease() {
		if deadline, _ := l.Deadline(); l.moves || time.Now().Before(deadline) {
			l.end(l.ticket.lost()) // there is no timer, or the machine was suspended
		} else {
			<-l.Done() // the timer is about to fire
		}
	}
	return l.Context.Err()
}

// poll ends the context after a suspension if Err is not called.
func (l *leaseContext) poll() {
	if l.Err() != nil {
		return
	}
	time.AfterFunc(l.pause(), l.poll)
}

func (l *leaseContext) pause() time.Duration {
	if l.moves {
		return min(contextPoll, l.ticket.end().sub(l.ticket.c.now()))
	}
	return contextPoll
}
