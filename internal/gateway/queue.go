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
	// queuePlaces is divided like the leader's budgets: a user takes a place while it has fewer than are
	// left, or fewer than leastPlaces. One user gets half, which stays below 256 with both queues.
	queuePlaces, leastPlaces = 224, 4

	queueTime = 5 * time.Second // unless the request may wait longer anyway

	// How long replies are waited for before the leader is asked: while requests queue, and otherwise.
	askSoon, askLate = 5 * time.Millisecond, 250 * time.Millisecond
)

var errQueued = unavailable.because("the request was not executed: it was queued behind too many others of the same user")

// queue is for acquires, or for all other requests, so that acquires never block releases.
type queue struct {
	ask func(key string) // returns when the leader has decided the requests that were sent before

	mu    sync.Mutex
	lines map[string]*line // by user
	used  int
}

type line struct {
	newer, older *cohort   // older: ask is in flight for it
	waiting      list.List // of *place
	key          string    // of the newest place
	watched      bool
	congested    chan struct{} // has an item when a request has queued
}

// cohort counts places that are given back together.
type cohort struct{ places int }

type place struct {
	key      string
	cohort   *cohort // nil while it queues
	admitted chan struct{}
}

// enter waits for a place, which leave gives back.
func (q *queue) enter(ctx context.Context, user, key string, patience time.Duration) (leave func(), err error) {
	q.mu.Lock()
	l := q.lines[user]
	if l == nil {
		l = &line{newer: &cohort{}, older: &cohort{}, congested: make(chan struct{}, 1)}
		q.lines[user] = l
	}
	p := &place{key: key, admitted: make(chan struct{})}
	queued := l.waiting.PushBack(p)
	q.admit(l)
	admitted := p.cohort != nil
	q.mu.Unlock()
	leave = func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if l.waiting.Remove(queued); p.cohort != nil && p.cohort.places > 0 {
			p.cohort.places--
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
	case <-time.After(patience):
		err = errQueued
	}
	leave()
	return nil, err
}

// admit gives places to the first of a line.
func (q *queue) admit(l *line) {
	for l.waiting.Len() > 0 && l.newer.places+l.older.places < max(leastPlaces, queuePlaces-q.used) {
		p := l.waiting.Remove(l.waiting.Front()).(*place)
		p.cohort, l.key = l.newer, p.key
		l.newer.places++
		q.used++
		if close(p.admitted); !l.watched {
			l.watched = true
			go q.watch(l)
		}
	}
	if l.waiting.Len() > 0 && len(l.congested) == 0 {
		l.congested <- struct{}{}
	}
}

// watch takes back the places of decided requests, for as long as the line has any.
func (q *queue) watch(l *line) {
	for {
		select {
		case <-l.congested:
			time.Sleep(askSoon)
		case <-time.After(askLate):
		}
		q.mu.Lock()
		if l.watched = l.newer.places > 0; !l.watched {
			q.mu.Unlock()
			return
		}
		l.older, l.newer = l.newer, &cohort{}
		key := l.key
		q.mu.Unlock()

		q.ask(key)

		q.mu.Lock()
		q.used -= l.older.places
		l.older.places = 0
		q.admit(l)
		q.mu.Unlock()
	}
}

// enqueue lets a request pass when it is its turn. Without ACCESS_FILE there is no queue.
func (g *Gateway) enqueue(ctx context.Context, q *queue, req *request) (leave func(), err error) {
	if g.cfg.Access == nil {
		return func() {}, nil
	}
	return q.enter(ctx, req.user(), req.keys[0], max(queueTime, seconds(req.waitSeconds)))
}

// queueCancel returns the context for an acquire. When ctx is done the client sends a cancel, which
// needs a place as any request does. Nothing awaits its reply, so watch takes that place back.
func (g *Gateway) queueCancel(ctx context.Context, req *request) (_ context.Context, stop func()) {
	if !req.divided {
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

// extensions lets each user have one extension of a token in flight. The client sends those of a
// hold one by one. If they waited there, watch would take back their places before they are sent.
type extensions struct {
	mu       sync.Mutex
	underWay map[extensionID]*extensionTurn
}

type extensionID struct {
	user  string
	token uint64
}

type extensionTurn struct {
	taken    chan struct{} // has an item while one is in flight
	requests int
}

func (x *extensions) enter(id extensionID) (leave func(), err error) {
	x.mu.Lock()
	turn := x.underWay[id]
	if turn == nil {
		turn = &extensionTurn{taken: make(chan struct{}, 1)}
		x.underWay[id] = turn
	}
	turn.requests++
	x.mu.Unlock()
	forget := func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		if turn.requests--; turn.requests == 0 {
			delete(x.underWay, id)
		}
	}
	select {
	case turn.taken <- struct{}{}:
		return func() { <-turn.taken; forget() }, nil
	case <-time.After(2 * queueTime):
		forget()
		return nil, errQueued
	}
}
