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
	standInEvery = core.TickMillis * time.Millisecond

	// maxWrite is after how long a write counts as hung, and the node falls silent.
	maxWrite = 10 * time.Second

	// leaderSlack is how many times longer a leader's write may take than its recent writes, and than
	// the same write on a quorum of followers. So a leader is replaced if its disk stalls or is the only
	// slow one, and stays if no other leader would be faster.
	leaderSlack = 3

	// A write that takes minStall is a stall: it could cause an election. If another voter has had one
	// within stallMemory, an election may find no better leader. Then this one sends heartbeats until it
	// has lagged behind its followers for maxDiskLag, and chooses its successor itself (slowdisk.go).
	minStall    = 400 * time.Millisecond
	stallMemory = time.Minute
	maxDiskLag  = 3 * time.Second

	// maxLagGap is the longest time between two slow writes that counts as lag. So under light load, too,
	// a slow disk is replaced in time.
	maxLagGap = 2 * time.Second
)

// diskWrite lends the driving goroutine's fields to the stand-in: it may use them while it holds
// mu and began is set.
type diskWrite struct {
	mu     sync.Mutex
	began  time.Time
	ended  time.Time     // the write before
	others time.Duration // that a quorum of followers took for this write; 0: they are not done
	begun  chan struct{} // holds one: a write has begun since the stand-in last looked

	// Any goroutine.
	stalled atomic.Pointer[time.Time]    // when a stall was last seen; nil: never
	stalls  atomic.Pointer[stallHistory] // nil: none yet
	lag     atomic.Int64                 // ns in the latest writes in a row that a quorum of followers did much faster
}

func (w *diskWrite) begin(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began, w.others = now, 0
}

func (w *diskWrite) end(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.maybeNoteStall(now)
	switch took := now.Sub(w.began); {
	case w.others == 0 || took <= leaderSlack*w.others:
		w.lag.Store(0)
	case w.lag.Load() > 0 && w.began.Sub(w.ended) < maxLagGap:
		w.lag.Add(int64(now.Sub(w.ended)))
	default:
		w.lag.Add(int64(took))
	}
	w.began, w.ended = time.Time{}, now
}

// maybeNoteStall records the present write if it is a stall by now. The caller holds mu.
func (w *diskWrite) maybeNoteStall(now time.Time) {
	if now.Sub(w.began) >= minStall {
		w.stalls.Store(new(w.history().with(stall{w.began, now})))
		w.stalled.Store(new(now))
	}
}

func (w *diskWrite) history() stallHistory {
	if h := w.stalls.Load(); h != nil {
		return *h
	}
	return nil
}

// stallsLately reports whether the disk has stalled within stallMemory.
func (w *diskWrite) stallsLately() bool {
	at := w.stalled.Load()
	return at != nil && time.Since(*at) < stallMemory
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

// standIn runs until the node stops. It sleeps while nothing is written.
func (n *Node) standIn() {
	defer n.stopOnPanic()
	for {
		select {
		case <-n.writing.begun:
			for writing := true; writing; writing = n.writing.active() {
				select {
				case <-time.After(standInEvery):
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

func (w *diskWrite) active() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.began.IsZero()
}

// leaderPatience returns for how long a leader sends heartbeats during the present write.
func (n *Node) leaderPatience() time.Duration {
	patience := leaderSlack * min(slices.Max(n.meter.last[:]), cmp.Or(n.writing.others, maxWrite))
	peers := n.peers.Load()
	for _, id := range n.view.Load().Voters {
		if h := peers.of(id); id != n.id && h.Stalls && time.Since(h.at) < stallMemory {
			return max(patience, maxDiskLag-time.Duration(n.writing.lag.Load()))
		}
	}
	return patience
}

func (n *Node) maybeKeepAlive() {
	n.writing.mu.Lock()
	defer n.writing.mu.Unlock()
	if n.writing.began.IsZero() {
		return
	}
	n.writing.maybeNoteStall(time.Now())
	took := time.Since(n.writing.began)
	if took < standInEvery/2 || took > maxWrite || n.core.Role() != core.Follower && took > n.leaderPatience() {
		return
	}
	for _, w := range n.inbox.takeWires() {
		n.mesh.Add(w)
	}
	n.mesh.Drain()
	if n.writing.others == 0 && n.core.Outrun(n.received) {
		n.writing.others = took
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
