package cluster

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
)

// leadershipNotifier tells the server that this node leads (Lead), no longer leads (Depose) or follows another
// (Follow). It does so in order and on its own goroutine: the server takes a while to load its keys, and Raft must
// not miss a heartbeat meanwhile. An epoch numbers one period in which this node serves as leader.
//
// Server.Confirm, which reports a committed turn (an event loop's decisions for one event), bypasses this queue
// but cannot overtake it: a turn is submitted only after its epoch's Lead, and is never confirmed after that
// epoch's Depose is queued.
type leadershipNotifier struct {
	server  replica.Server
	onError func(error)
	epoch   uint64 // epoch of the last Lead call; 0 after Depose. Owned by run

	queuedEpoch atomic.Uint64 // epoch of the last queued Lead; 0 after a queued Depose
	servedEpoch atomic.Uint64 // epoch of the last successful Lead call; 0 before the first

	mu    sync.Mutex
	queue []func() error
	wake  chan struct{}
}

func newLeadershipNotifier(server replica.Server, failed func(error)) *leadershipNotifier {
	return &leadershipNotifier{server: server, onError: failed, wake: make(chan struct{}, 1)}
}

// add queues the server call for a leadership notice, and ignores other notices.
func (l *leadershipNotifier) add(n core.Notice, c *core.Core) {
	var f func() error
	switch n.Kind {
	case core.NoticeLead:
		s := inheritedState(c.Machine(), c.Clock())
		l.queuedEpoch.Store(n.Epoch)
		f = func() error {
			l.epoch = n.Epoch
			err := l.server.Lead(n.Epoch, s)
			if err == nil {
				l.servedEpoch.Store(n.Epoch)
			}
			return err
		}
	case core.NoticeDepose:
		l.queuedEpoch.Store(0)
		f = func() error {
			l.epoch = 0
			l.server.Depose(n.Epoch, replica.Deposed{Proposed: n.Proposed, Leader: n.Leader})
			return nil
		}
	case core.NoticeFollow:
		f = func() error { l.server.Follow(n.Leader); return nil }
	default:
		return
	}
	l.mu.Lock()
	l.queue = append(l.queue, f)
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// inheritedState returns the state to lead with when the lease clock reads now. Any goroutine may read its keys.
func inheritedState(m *state.Machine, now time.Duration) replica.State {
	s, frozen := replica.State{Counter: m.Counter(), KeyCount: m.Len()}, m.Freeze()
	if until, paused := m.Pause(); paused {
		s.Pause = max(0, until-now)
	}
	s.Keys = func(yield func(replica.Held) bool) {
		for h := range frozen.Held {
			if h.Key == state.PauseKey {
				continue
			}
			left := max(0, h.Ends-now) // exceeds the lease if the previous leader may still confirm the grant
			if !yield(replica.Held{Key: h.Key, Token: h.Token, Lease: h.Lease, Elapsed: h.Lease - left, Terms: h.Terms}) {
				return
			}
		}
	}
	return s
}

// isServing reports whether the server has loaded the keys of the current epoch.
func (l *leadershipNotifier) isServing() bool {
	queued := l.queuedEpoch.Load()
	return queued != 0 && l.servedEpoch.Load() == queued
}

// deposeAfterFailure deposes the server of a failed node, after run has returned. It reports every turn as
// proposed, because the other nodes may still commit any of them.
func (l *leadershipNotifier) deposeAfterFailure(loops int) {
	if l.epoch != 0 {
		l.server.Depose(l.epoch, replica.Deposed{Proposed: slices.Repeat([]uint64{math.MaxUint64}, loops)})
	}
}

// run makes the queued calls until stop is closed or a call fails.
func (l *leadershipNotifier) run(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-l.wake:
		}
		l.mu.Lock()
		queue := l.queue
		l.queue = nil
		l.mu.Unlock()
		for _, f := range queue {
			if err := f(); err != nil {
				l.onError(err)
				return
			}
		}
	}
}
