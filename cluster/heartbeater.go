package cluster

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/core"
)

// The driving goroutine writes to the disk itself, which saves two goroutine switches per grant.
// When a write is slow, a stand-in goroutine takes over the wires and keeps heartbeats going.

const (
	heartbeatInterval = core.TickMillis * time.Millisecond

	// hungWriteTimeout is after how long a write counts as hung, and the node falls silent.
	hungWriteTimeout = 10 * time.Second

	// slowWriteFactor is how many times longer a leader's write may take than its recent writes, and than
	// the same write on a quorum of followers. So a leader is replaced if its disk stalls or is the only
	// slow one, and stays if no other leader would be faster.
	slowWriteFactor = 3

	// A write that takes minStall is a stall: it could cause an election. If another voter has had one
	// within stallWindow, an election may find no better leader. Then this one sends heartbeats until it
	// has lagged behind its followers for maxDiskLag, and chooses its successor itself (slowdisk.go).
	minStall    = 400 * time.Millisecond
	stallWindow = time.Minute
	maxDiskLag  = 3 * time.Second

	// maxLagGap is the longest time between two slow writes that counts as lag. So under light load, too,
	// a slow disk is replaced in time.
	maxLagGap = 2 * time.Second
)

// writeMonitor lends the driving goroutine's fields to the stand-in: it may use them while it holds
// mu and began is set.
type writeMonitor struct {
	mu         sync.Mutex
	began      time.Time
	ended      time.Time     // the write before
	quorumTook time.Duration // that a quorum of followers took for this write; 0: they are not done
	begun      chan struct{} // holds one: a write has begun since the stand-in last looked

	// Any goroutine.
	lastStall atomic.Pointer[time.Time]    // when a stall was last seen; nil: never
	stalls    atomic.Pointer[stallHistory] // nil: none yet
	lag       atomic.Int64                 // ns in the latest writes in a row that a quorum of followers did much faster
}

func (w *writeMonitor) begin(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began, w.quorumTook = now, 0
}

func (w *writeMonitor) end(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.maybeNoteStall(now)
	switch took := now.Sub(w.began); {
	case w.quorumTook == 0 || took <= slowWriteFactor*w.quorumTook:
		w.lag.Store(0)
	case w.lag.Load() > 0 && w.began.Sub(w.ended) < maxLagGap:
		w.lag.Add(int64(now.Sub(w.ended)))
	default:
		w.lag.Add(int64(took))
	}
	w.began, w.ended = time.Time{}, now
}

// maybeNoteStall records the present write if it is a stall by now. The caller holds mu.
func (w *writeMonitor) maybeNoteStall(now time.Time) {
	if now.Sub(w.began) >= minStall {
		w.stalls.Store(new(w.history().with(stall{w.began, now})))
		w.lastStall.Store(new(now))
	}
}

func (w *writeMonitor) history() stallHistory {
	if h := w.stalls.Load(); h != nil {
		return *h
	}
	return nil
}

// stalledRecently reports whether the disk has stalled within stallWindow.
func (w *writeMonitor) stalledRecently() bool {
	at := w.lastStall.Load()
	return at != nil && time.Since(*at) < stallWindow
}

// write calls f, which uses the disk and neither the core nor the wires.
func (n *Node) write(f func() error) error {
	n.writing.begin(time.Now())
	select {
	case n.writing.begun <- struct{}{}:
	default:
	}
	defer func() { n.writing.end(time.Now()) }()
	return f()
}

// runHeartbeater runs until the node stops. It sleeps while nothing is written.
func (n *Node) runHeartbeater() {
	defer n.stopOnPanic()
	for {
		select {
		case <-n.writing.begun:
			for writing := true; writing; writing = n.writing.active() {
				select {
				case <-time.After(heartbeatInterval):
					n.maybeKeepAlive()
				case <-n.stopped:
					return
				}
			}
		case <-n.stopped:
			return
		}
	}
}

func (w *writeMonitor) active() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.began.IsZero()
}

// leaderWriteTimeout returns for how long a leader sends heartbeats during the present write.
func (n *Node) leaderWriteTimeout() time.Duration {
	timeout := slowWriteFactor * min(slices.Max(n.meter.recentSyncs[:]), cmp.Or(n.writing.quorumTook, hungWriteTimeout))
	peers := n.peers.Load()
	for _, id := range n.view.Load().Voters {
		if h := peers.of(id); id != n.id && h.Stalls && time.Since(h.answeredAt) < stallWindow {
			return max(timeout, maxDiskLag-time.Duration(n.writing.lag.Load()))
		}
	}
	return timeout
}

func (n *Node) maybeKeepAlive() {
	n.writing.mu.Lock()
	defer n.writing.mu.Unlock()
	if n.writing.began.IsZero() {
		return
	}
	n.writing.maybeNoteStall(time.Now())
	took := time.Since(n.writing.began)
	if took < heartbeatInterval/2 || took > hungWriteTimeout || n.core.Role() != core.Follower && took > n.leaderWriteTimeout() {
		return
	}
	for _, w := range n.inbox.takeConns() {
		n.mesh.Add(w)
	}
	n.mesh.Drain()
	if n.writing.quorumTook == 0 && n.core.Outrun(n.received) {
		n.writing.quorumTook = took
	}
	out := n.core.KeepAlive()
	n.received = slices.DeleteFunc(n.received, func(m *raftpb.Message) bool {
		answer := n.core.AnswerHeartbeat(m)
		if answer != nil {
			out = append(out, answer)
		}
		return answer != nil
	})
	n.mesh.Send(out)
	n.mesh.Flush()
}
