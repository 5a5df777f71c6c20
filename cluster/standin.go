package cluster

import (
	"cmp"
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

	// leaderSlack is how many times longer a leader's write may take than its recent writes, and than
	// the same write on a quorum of followers. So a leader is replaced if its disk stalls or is the only
	// slow one, and stays if no other leader would be faster.
	leaderSlack = 3
)

// diskWrite lends the driving goroutine's fields to the stand-in: it may use them while it holds
// mu and began is set.
type diskWrite struct {
	mu     sync.Mutex
	began  time.Time
	others time.Duration // that a quorum of followers took for this write; 0: they are not done
	begun  chan struct{} // holds one: a write has begun since the stand-in last looked
}

func (w *diskWrite) set(began time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began, w.others = began, 0
}

// write calls f, which uses the disk and neither the core nor the wires.
func (n *Node) write(f func() error) error {
	n.writing.set(time.Now())
	select {
	case n.writing.begun <- struct{}{}:
	default:
	}
	defer n.writing.set(time.Time{})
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

func (n *Node) maybeKeepAlive() {
	n.writing.mu.Lock()
	defer n.writing.mu.Unlock()
	took := time.Since(n.writing.began)
	if n.writing.began.IsZero() || took < standInEvery/2 || took > maxWrite ||
		n.core.Role() != core.Follower && took > leaderSlack*min(slices.Max(n.meter.last[:]), cmp.Or(n.writing.others, maxWrite)) {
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
