package gateway

import (
	"container/list"
	"context"
	"sync"
	"time"

	"ticketing.example/codec"
)

// All users share one connection to the leader, which reads it in order and at most 256 requests ahead of its
// replies. A burst from one user would delay all others. So a request needs a permit before it is sent, and
// waits for it in its user's FIFO queue.
//
// A request keeps its permit until the leader has processed it. Usually its reply shows that. But an acquire
// that waits for its key or for the disk gets no early reply, and must not keep its permit meanwhile. So
// reclaim periodically sends a barrier, an inspect request, whose reply shows that the leader has processed
// everything sent before it. All permits issued before the barrier are then released.

const (
	// A user gets a permit while it holds fewer than are free, or fewer than minUserPermits. So a lone user gets
	// half of queueCapacity in each of the two queues, and stays below the leader's 256 in total.
	queueCapacity, minUserPermits = 224, 4

	queueTimeout = 5 * time.Second // bounds the wait for a permit, unless the request's wait_seconds is longer

	// reclaim waits for replies before it sends a barrier: briefly while requests are queued, otherwise longer.
	congestedBarrierDelay, idleBarrierDelay = 5 * time.Millisecond, 250 * time.Millisecond
)

var errQueueTimeout = unavailable.because("the request was not executed: it was queued behind too many others of the same user")

// queue issues permits. Acquires have one queue and all other requests another, so that acquires never block
// releases.
type queue struct {
	barrier func(key string) // returns when the leader has processed the requests that were sent before

	mu     sync.Mutex
	byUser map[string]*userQueue
	used   int // permits held by all users
}

// userQueue is one user's part of a queue. It is guarded by queue.mu.
type userQueue struct {
	newer, older *permitBatch  // permits issued after and before the latest barrier
	waiting      list.List     // *permit, not yet issued
	key          string        // key of the newest permit, which the barrier inspects
	reclaiming   bool          // a reclaim goroutine is running
	congested    chan struct{} // signals reclaim that a request is waiting
}

// permitBatch counts the permits that one barrier releases together.
type permitBatch struct{ permits int }

type permit struct {
	key      string
	batch    *permitBatch // nil until the permit is issued
	admitted chan struct{}
}

// enter waits for a permit. leave releases it, unless reclaim already has.
func (q *queue) enter(ctx context.Context, user, key string, timeout time.Duration) (leave func(), err error) {
	q.mu.Lock()
	l := q.byUser[user]
	if l == nil {
		l = &userQueue{newer: &permitBatch{}, older: &permitBatch{}, congested: make(chan struct{}, 1)}
		q.byUser[user] = l
	}
	p := &permit{key: key, admitted: make(chan struct{})}
	queued := l.waiting.PushBack(p)
	q.issuePermits(l)
	admitted := p.batch != nil
	q.mu.Unlock()
	leave = func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		l.waiting.Remove(queued)
		if p.batch != nil && p.batch.permits > 0 {
			p.batch.permits--
			q.used--
		}
		q.issuePermits(l)
	}
	if admitted {
		return leave, nil
	}
	select {
	case <-p.admitted:
		return leave, nil
	case <-ctx.Done():
		if err = context.Cause(ctx); err != errRevoked {
			err = notExecuted(err)
		}
	case <-time.After(timeout):
		err = errQueueTimeout
	}
	leave()
	return nil, err
}

// issuePermits issues permits to a user's waiting requests, in order, as far as the user's budget allows.
func (q *queue) issuePermits(l *userQueue) {
	for l.waiting.Len() > 0 && l.newer.permits+l.older.permits < max(minUserPermits, queueCapacity-q.used) {
		p := l.waiting.Remove(l.waiting.Front()).(*permit)
		p.batch, l.key = l.newer, p.key
		l.newer.permits++
		q.used++
		close(p.admitted)
		if !l.reclaiming {
			l.reclaiming = true
			go q.reclaim(l)
		}
	}
	if l.waiting.Len() > 0 && len(l.congested) == 0 {
		l.congested <- struct{}{}
	}
}

// reclaim sends barriers and releases the permits that they cover, until the user holds none.
func (q *queue) reclaim(l *userQueue) {
	for {
		select {
		case <-l.congested:
			time.Sleep(congestedBarrierDelay)
		case <-time.After(idleBarrierDelay):
		}
		q.mu.Lock()
		l.reclaiming = l.newer.permits > 0
		if !l.reclaiming {
			q.mu.Unlock()
			return
		}
		l.older, l.newer = l.newer, &permitBatch{}
		key := l.key
		q.mu.Unlock()

		q.barrier(key)

		q.mu.Lock()
		q.used -= l.older.permits
		l.older.permits = 0
		q.issuePermits(l)
		q.mu.Unlock()
	}
}

// enqueue waits until the request may be sent. Without ACCESS_FILE there is no queue.
func (g *Gateway) enqueue(ctx context.Context, q *queue, req *request) (leave func(), err error) {
	if g.cfg.Access == nil {
		return func() {}, nil
	}
	return q.enter(ctx, req.user(), req.keys[0], max(queueTimeout, seconds(req.waitSeconds)))
}

// withQueuedCancel returns the context to pass to the Go client's acquire. Canceling it makes the client send a
// cancel request, which needs a permit too. So the returned context is canceled only after ctx is done and that
// permit is issued. Nothing awaits the cancel's reply, so reclaim releases the permit.
func (g *Gateway) withQueuedCancel(ctx context.Context, req *request) (_ context.Context, stop func()) {
	if !req.perUserLimits {
		return ctx, func() {}
	}
	queued, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stopWaiting := context.AfterFunc(ctx, func() {
		if context.Cause(ctx) != errStopping {
			_, _ = g.others.enter(queued, req.user(), req.keys[0], seconds(codec.MaxLongWait))
		}
		cancel(context.Cause(ctx))
	})
	return queued, func() { stopWaiting(); cancel(nil) }
}

// extensionLocks lets each user have one lease extension per token in flight. The Go client sends the extensions
// of one hold sequentially. If they waited there instead of here, reclaim would release their permits before
// they are sent.
type extensionLocks struct {
	mu   sync.Mutex
	byID map[extensionID]*extensionLock
}

type extensionID struct {
	user  string
	token uint64
}

type extensionLock struct {
	taken    chan struct{} // a mutex, held while an extension is in flight
	requests int           // reference count: extensions in flight or waiting
}

// enter waits until no other extension with this ID is in flight.
func (x *extensionLocks) enter(id extensionID) (leave func(), err error) {
	x.mu.Lock()
	lock := x.byID[id]
	if lock == nil {
		lock = &extensionLock{taken: make(chan struct{}, 1)}
		x.byID[id] = lock
	}
	lock.requests++
	x.mu.Unlock()
	forget := func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		lock.requests--
		if lock.requests == 0 {
			delete(x.byID, id)
		}
	}
	select {
	case lock.taken <- struct{}{}:
		return func() { <-lock.taken; forget() }, nil
	case <-time.After(2 * queueTimeout):
		forget()
		return nil, errQueueTimeout
	}
}
