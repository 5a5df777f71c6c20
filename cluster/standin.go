package cluster

import (
	"slices"
	"sync"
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

	// leaderSlack is how many times longer than its recent writes a leader's write may take. So a
	// leader whose disk suddenly stalls is replaced, and one whose disk is always slow is not.
	leaderSlack = 3
)

// diskWrite lends the driving goroutine's fields to the stand-in: it may use them while it holds
// mu and began is set.
type diskWrite struct {
	mu    sync.Mutex
	began time.Time
}

func (w *diskWrite) set(began time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began = began
}

// write calls f, which uses the disk and neither the core nor the wires.
func (n *Node) write(f func() error) error {
	n.writing.set(time.Now())
	defer n.writing.set(time.Time{})
	return f()
}

// standIn runs until the node stops.
func (n *Node) standIn() {
	defer n.stopOnPanic()
	next := time.NewTicker(standInEvery)
	defer next.Stop()
	for {
		select {
		case <-next.C:
			n.maybeKeepAlive()
		case <-n.stopped:
			return
		}
	}
}

func (n *Node) maybeKeepAlive() {
	n.writing.mu.Lock()
	defer n.writing.mu.Unlock()
	took := time.Since(n.writing.began)
	if n.writing.began.IsZero() || took < standInEvery/2 || took > maxWrite ||
		n.core.Role() != core.Follower && took > leaderSlack*slices.Max(n.meter.last[:]) {
		return
	}
	for _, w := range n.inbox.takeWires() {
		n.mesh.Add(w)
	}
	n.mesh.Drain()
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
