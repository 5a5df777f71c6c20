package gateway

import (
	"container/list"
	"context"
	"sync"
	"time"

	"ticketing.example/codec"
)

// The leader reads the shared connection in order, and only 256 requests ahead of its replies. So
// each user's requests queue here, and few are in front of another user's. A request has a place
// until the leader has decided it. No reply says that of one that waits for its key or for the disk,
// but the reply to a later request does.

const (
	// queueCapacity is divided like the leader's budgets: a user takes a place while it has fewer than are
	// left, or fewer than minUserPermits. One user gets half, which stays below 256 with both queues.
	queueCapacity, minUserPermits = 224, 4

	queueTimeout = 5 * time.Second // unless the request may wait longer anyway

	// How long replies are waited for before the leader is asked: while requests queue, and otherwise.
	congestedBarrierDelay, idleBarrierDelay = 5 * time.Millisecond, 250 * time.Millisecond
)

var errQueueTimeout = unavailable.because("the request was not executed: it was queued behind too many others of the same user")

// queue is for acquires, or for all other requests, so that acquires never block releases.
type queue struct {
	barrier func(key string) // returns when the leader has decided the requests that were sent before

	mu     sync.Mutex
	byUser map[string]*userQueue // by user
	used   int
}

type userQueue struct {
	newer, older *permitBatch // older: ask is in flight for it
	waiting      list.List    // of *place
	key          string       // of the newest place
	reclaiming   bool
	congested    chan struct{} // has an item when a request has queued
}

// permitBatch counts places that are given back together.
type permitBatch struct{ permits int }

type permit struct {
	key      string
	batch    *permitBatch // nil while it queues
	admitted chan struct{}
}

// enter waits for a place, which leave gives back.
func (q *queue) enter(ctx context.Context, user, key string, timeout time.Duration) (leave func(), err error) {
	q.mu.Lock()
	l := q.byUser[user]
	if l == nil {
		l = &userQueue{newer: &permitBatch{}, older: &permitBatch{}, congested: make(chan struct{}, 1)}
		q.byUser[user] = l
	}
	p := &permit{key: key, admitted: make(chan struct{})}
	queued := l.waiting.PushBack(p)
	q.admit(l)
	admitted := p.batch != nil
	q.mu.Unlock()
	leave = func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if l.waiting.Remove(queued); p.batch != nil && p.batch.permits > 0 {
			p.batch.permits--
			q.used--
		}
		q.admit(l)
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

// admit gives places to the first of a line.
func (q *queue) admit(l *userQueue) {
	for l.waiting.Len() > 0 && l.newer.permits+l.older.permits < max(minUserPermits, queueCapacity-q.used) {
		p := l.waiting.Remove(l.waiting.Front()).(*permit)
		p.batch, l.key = l.newer, p.key
		l.newer.permits++
		q.used++
		if close(p.admitted); !l.reclaiming {
			l.reclaiming = true
			go q.reclaim(l)
		}
	}
	if l.waiting.Len() > 0 && len(l.congested) == 0 {
		l.congested <- struct{}{}
	}
}

// reclaim takes back the places of decided requests, for as long as the line has any.
func (q *queue) reclaim(l *userQueue) {
	for {
		select {
		case <-l.congested:
			time.Sleep(congestedBarrierDelay)
		case <-time.After(idleBarrierDelay):
		}
		q.mu.Lock()
		if l.reclaiming = l.newer.permits > 0; !l.reclaiming {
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
		q.admit(l)
		q.mu.Unlock()
	}
}

// enqueue lets a request pass when it is its turn. Without ACCESS_FILE there is no queue.
func (g *Gateway) enqueue(ctx context.Context, q *queue, req *request) (leave func(), err error) {
	if g.cfg.Access == nil {
		return func() {}, nil
	}
	return q.enter(ctx, req.user(), req.keys[0], max(queueTimeout, seconds(req.waitSeconds)))
}

// withQueuedCancel returns the context for an acquire. When ctx is done the client sends a cancel, which
// needs a place as any request does. Nothing awaits its reply, so watch takes that place back.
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

// extensionLocks lets each user have one extension of a token in flight. The client sends those of a
// hold one by one. If they waited there, watch would take back their places before they are sent.
type extensionLocks struct {
	mu   sync.Mutex
	byID map[extensionID]*extensionLock
}

type extensionID struct {
	user  string
	token uint64
}

type extensionLock struct {
	taken    chan struct{} // has an item while one is in flight
	requests int
}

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
		if lock.requests--; lock.requests == 0 {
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
