package cluster

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
)

// leadershipNotifier are the calls that tell the server about the lead, in order and on a
// goroutine of their own: the server takes a while to load its keys, and the
// consensus must not miss a heartbeat meanwhile. Confirmations do not pass here.
// They cannot overtake: what they confirm was submitted after a Lead, and no turn
// of an epoch is confirmed after its Depose is queued.
type leadershipNotifier struct {
	server  replica.Server
	onError func(error)
	epoch   uint64 // of the lead that the server was given last; 0: it was deposed. For the goroutine of run

	queuedEpoch uint64        // epoch of the latest Lead that was added; 0: it was deposed. For the goroutine of add
	servedEpoch atomic.Uint64 // epoch in which the server took over the keys last; 0: it never did

	mu    sync.Mutex
	queue []func() error
	wake  chan struct{}
}

func newLeadershipNotifier(server replica.Server, failed func(error)) *leadershipNotifier {
	return &leadershipNotifier{server: server, onError: failed, wake: make(chan struct{}, 1)}
}

// add queues the call for a notice about the lead.
func (l *leadershipNotifier) add(n core.Notice, c *core.Core) {
	var f func() error
	switch n.Kind {
	case core.NoticeLead:
		keys := make([]replica.Held, 0, c.Machine().Len())
		var pause time.Duration
		for held := range c.Machine().Held {
			left := max(0, held.Ends-c.Clock()) // more than the lease, if the last leader may yet confirm the grant
			if held.Key == state.PauseKey {
				pause = left
				continue
			}
			keys = append(keys, replica.Held{Key: held.Key, Token: held.Token, Lease: held.Lease, Elapsed: held.Lease - left, Terms: held.Terms})
		}
		s := replica.State{Counter: c.Machine().Counter(), Keys: slices.Values(keys), Pause: pause}
		l.queuedEpoch = n.Epoch
		f = func() error {
			l.epoch = n.Epoch
			err := l.server.Lead(n.Epoch, s)
			if err == nil {
				l.servedEpoch.Store(n.Epoch)
			}
			return err
		}
	case core.NoticeDepose:
		l.queuedEpoch = 0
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

// isServing reports whether the server has taken over the keys of the current lead. It is
// called on the goroutine of add.
func (l *leadershipNotifier) isServing() bool {
	return l.queuedEpoch != 0 && l.servedEpoch.Load() == l.queuedEpoch
}

// deposeAfterFailure ends the lead of a node that fails, after run has returned. The other nodes may still agree on
// any turn that was submitted.
func (l *leadershipNotifier) deposeAfterFailure(loops int) {
	if l.epoch != 0 {
		l.server.Depose(l.epoch, replica.Deposed{Proposed: slices.Repeat([]uint64{math.MaxUint64}, loops)})
	}
}

// run makes the calls until stop is closed.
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
