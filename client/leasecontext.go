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
	context.Context
	outer    *leaseContext // the parent, if it is the context of another ticket
	ticket   *Ticket
	expire   context.CancelCauseFunc
	moves    bool        // the lease is extended
	explains bool        // the cause wraps ErrLeaseExpired, and says why
	expired  atomic.Bool // it was ended because of the lease
}

func (l *leaseContext) init(parent context.Context) {
	l.outer, _ = parent.(*leaseContext)
	l.Context, l.expire = context.WithCancelCause(parent)
}

func newLeaseContext(parent context.Context, t *Ticket) (context.Context, context.CancelFunc) {
	l := &leaseContext{ticket: t}
	l.init(parent)
	if extension := t.currentExtension(); extension != nil {
		l.moves = true
		l.follow(extension)
		return l, func() { l.expire(nil) }
	}
	held, cancel := context.WithDeadlineCause(l.Context, t.Deadline(), ErrLeaseExpired)
	l.Context = held
	poll := time.AfterFunc(contextPoll, l.poll)
	return l, func() {
		poll.Stop()
		cancel()
		l.expire(nil)
	}
}

// follow is for a lease whose end moves: the context has no deadline, and polls at
// the end that the lease has by then. e is nil if extending has not begun, and never will.
func (l *leaseContext) follow(e *extension) {
	if e != nil {
		stop := context.AfterFunc(e.ctx, func() {
			if context.Cause(e.ctx) == ErrLeaseExpired {
				l.lose()
			}
		})
		context.AfterFunc(l.Context, func() { stop() })
	}
	l.poll()
}

func (l *leaseContext) lose() {
	l.expired.Store(true)
	if l.explains {
		l.expire(l.ticket.lost())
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
			l.lose() // there is no timer, or the machine was suspended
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
	pause := contextPoll
	if l.moves {
		pause = min(pause, l.ticket.end().sub(l.ticket.c.now()))
	}
	time.AfterFunc(pause, l.poll)
}
