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

// Heartbeats during a slow write.
//
// The Raft goroutine writes to the disk itself, which saves two goroutine switches per grant. While it is
// blocked in a write, it neither sends nor answers heartbeats. A slow fsync would therefore look like a dead
// node, and cause elections that do not help if all disks are slow.
//
// So a second goroutine, the heartbeater, wakes once per Raft tick while a write is in flight. If the write is slow,
// it takes over the peer connections. On a leader it sends heartbeats. On any other node it answers them, and tells
// a candidate that this node is still writing its vote. It sends only messages that promise nothing about the disk
// (core/keepalive.go). All other received messages stay queued for the Raft goroutine.
//
// The heartbeater must not hide a bad disk, so it goes silent after hungWriteTimeout. On a leader it goes silent
// after leaderWriteTimeout if that is shorter, and the followers elect another leader if the silence lasts.
//
// Three terms describe a write:
//   - It is slow once it has taken half a tick. Only slow writes get the heartbeater's help.
//   - It is a stall once it has taken minStall, however fast the other disks are.
//   - A leader's slow write lags if it takes more than slowWriteFactor times as long as on a quorum of followers,
//     whether or not it is a stall. The disk's lag is the duration of its current run of lagging writes.
//
// The two goroutines never use the core or the connections at the same time. The heartbeater touches them
// only while it holds writeMonitor.mu and a write is in flight, and Node.write needs that mutex to return.

const (
	heartbeatInterval = core.TickMillis * time.Millisecond

	// hungWriteTimeout is how long a write may take before any node goes silent.
	hungWriteTimeout = 10 * time.Second

	// A leader's write times out as soon as it exceeds either of two limits. One is slowWriteFactor times the
	// slowest of its last 15 syncs (meter.recentSyncs). The other is slowWriteFactor times the same write on a quorum
	// of followers. So a leader is replaced if its disk suddenly slows down or is the only slow one, and stays if all
	// disks are steadily slow.
	slowWriteFactor = 3

	// minStall is close to the election timeout, so a stall could cause an election.
	//
	// If another voter has stalled within stallWindow, an election might choose a leader that is no better. So
	// the leader's write timeout is then extended, until its lag plus the write in flight reaches maxDiskLag.
	// The leader chooses its successor itself instead (slowdisk.go).
	minStall    = 400 * time.Millisecond
	stallWindow = time.Minute
	maxDiskLag  = 3 * time.Second

	// maxLagGap is the longest idle time between two lagging writes that still counts as lag, so that a slow
	// disk is also replaced promptly under light load.
	maxLagGap = 2 * time.Second
)

// writeMonitor tracks the disk write in flight, and the disk's recent stalls and lag. The heartbeater may use
// the Raft goroutine's fields of Node while it holds mu and began is set.
type writeMonitor struct {
	mu         sync.Mutex
	began      time.Time     // start of the write in flight; zero if there is none
	ended      time.Time     // end of the previous write
	quorumTook time.Duration // time that a quorum of followers needed for this write; 0 until they finish
	begun      chan struct{} // wakes the heartbeater when a write begins

	// Any goroutine may read these fields.
	lastStall atomic.Pointer[time.Time]    // nil before the first stall
	stalls    atomic.Pointer[stallHistory] // nil before the first stall
	lag       atomic.Int64                 // ns for which the disk has lagged, over consecutive writes
}

func (w *writeMonitor) begin(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began, w.quorumTook = now, 0
}

// end adds a lagging write, and any short gap before it, to lag. Any other write resets lag.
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

// maybeNoteStall records the write in flight as a stall once it has taken minStall. The caller holds mu.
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

// write runs the disk operation f under the heartbeater's watch. f must not use the core or the peer connections.
func (n *Node) write(f func() error) error {
	n.diskWrites.begin(time.Now())
	select {
	case n.diskWrites.begun <- struct{}{}:
	default:
	}
	defer func() { n.diskWrites.end(time.Now()) }()
	return f()
}

// runHeartbeater runs until the node stops. It sleeps while no write is in flight.
func (n *Node) runHeartbeater() {
	defer n.stopOnPanic()
	for {
		select {
		case <-n.diskWrites.begun:
			for writing := true; writing; writing = n.diskWrites.active() {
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

// leaderWriteTimeout returns how long a leader keeps sending heartbeats during the write in flight.
func (n *Node) leaderWriteTimeout() time.Duration {
	timeout := slowWriteFactor * min(slices.Max(n.meter.recentSyncs[:]), cmp.Or(n.diskWrites.quorumTook, hungWriteTimeout))
	peers := n.peers.Load()
	for _, id := range n.view.Load().Voters {
		if h := peers.of(id); id != n.id && h.Stalls && time.Since(h.answeredAt) < stallWindow {
			return max(timeout, maxDiskLag-time.Duration(n.diskWrites.lag.Load()))
		}
	}
	return timeout
}

// maybeKeepAlive sends and answers one round of heartbeats, if the write in flight is slow but has not timed out.
func (n *Node) maybeKeepAlive() {
	n.diskWrites.mu.Lock()
	defer n.diskWrites.mu.Unlock()
	if n.diskWrites.began.IsZero() {
		return
	}
	n.diskWrites.maybeNoteStall(time.Now())
	took := time.Since(n.diskWrites.began)
	// Every role but Follower is a state of the Raft leader; candidates and learners count as Follower.
	if took < heartbeatInterval/2 || took > hungWriteTimeout || n.core.Role() != core.Follower && took > n.leaderWriteTimeout() {
		return
	}
	for _, w := range n.inbox.takeConns() {
		n.mesh.Add(w)
	}
	n.mesh.Drain()
	if n.diskWrites.quorumTook == 0 && n.core.Outrun(n.received) { // a quorum has finished this write
		n.diskWrites.quorumTook = took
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
