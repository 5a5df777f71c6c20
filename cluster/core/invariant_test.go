package core

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/base/invariants"
	"ticketing.example/internal/test/need"
)

// An incident is something that happens to one node.
type incident struct {
	name string
	do   func(w *net, n *node)
}

var incidents = []incident{
	{"is the target of a transfer", (*net).transferTo},
	{"is elected, and proposes before it has applied its log", func(w *net, n *node) {
		lost := w.lost
		w.lost = func(m *raftpb.Message) bool {
			return lost(m) || m.GetType() == raftpb.MsgAppResp && m.GetTo() == n.id
		}
		w.transferTo(n)
		_ = n.Resume() // fails if the transfer did
		w.runUntilIdle()
		w.lost = lost
		w.tick(2)
	}},
	{"refuses connections", func(w *net, n *node) { w.refuse(n.id) }},
	{"is silent", func(w *net, n *node) {
		w.cut[n.id] = true
		for _, other := range w.nodes {
			other.Disconnected(n.id)
		}
		w.tick(silence)
	}},
	{"is back", func(w *net, n *node) {
		w.cut[n.id], w.hung[n.id] = false, false
		w.tick(2)
	}},
	{"has a hung disk", func(w *net, n *node) { w.hung[n.id] = true }},
	{"restarts", func(w *net, n *node) { w.start(n.id, n.storage).started = w.now }},
	{"compacts its log", func(w *net, n *node) {
		n.takeSnapshot(w.t)
		n.Compact(n.Machine().Index())
	}},
}

// transferTo has the leader, if there is one, try a transfer to n.
func (w *net) transferTo(n *node) {
	for _, other := range w.nodes {
		_ = other.Transfer(n.id) // the others refuse
	}
	w.runUntilIdle()
}

// A storyStep is an incident and the node that it happens to.
type storyStep struct {
	incident
	id uint64
}

func (s storyStep) String() string { return fmt.Sprintf("node %d %s;", s.id, s.name) }

// allStories returns every sequence of that many incidents on three nodes.
func allStories(length int) (stories [][]storyStep) {
	if length == 0 {
		return [][]storyStep{nil}
	}
	for _, start := range allStories(length - 1) {
		for _, next := range incidents {
			for id := uint64(1); id <= 3; id++ {
				stories = append(stories, append(slices.Clone(start), storyStep{next, id}))
			}
		}
	}
	return stories
}

// skewedNet returns three nodes. Node 1 leads, and the clocks of the others are an hour ahead of its own: an idle
// cluster writes no entries, and a restarted node continues from the last one.
func skewedNet(t *testing.T) *net {
	w := newNet(t, 3)
	w.now = time.Hour
	w.start(1, w.nodes[1].storage).started = w.now
	w.now += time.Minute // so that the next entry's reading is above the log's
	w.elect(1)
	return w
}

// checkClocks has node 1 commit the entry that it is about to propose, and then plays a story. At each message, it
// checks the clocks of all nodes that have applied that entry.
func checkClocks(w *net, story []storyStep) {
	leader := w.nodes[1]
	index, reading, proposed := leader.Machine().Index()+1, leader.Clock(), w.now
	check := func() {
		for id, n := range w.nodes {
			if n.Machine().Index() < index {
				continue
			}
			passed := n.started + n.clock.now - proposed
			if gained := n.clock.reading - reading - passed; gained > 0 {
				w.t.Fatalf("%v: the clock of node %d has gained %v", story, id, gained)
			}
			if fallen := reading - n.Machine().Clock(); fallen > 0 {
				w.t.Fatalf("%v: the log's clock on node %d has fallen by %v", story, id, fallen)
			}
		}
	}
	w.lost = func(*raftpb.Message) bool {
		check()
		return false
	}
	w.runUntilIdle()
	if m := leader.Machine(); m.Index() != index || m.Clock() != reading {
		w.t.Fatalf("the leader has applied entry %d with reading %v, want %d with %v", m.Index(), m.Clock(), index, reading)
	}
	for _, step := range story {
		step.do(w, w.nodes[step.id])
		w.runUntilIdle()
		check()
	}
}

// On a node that has applied an entry, the clock is at most that entry's reading plus the real time since its
// proposal (docs/internals/replication.md). This tries every short sequence of incidents.
func TestNoClockGainsOnRealTime(t *testing.T) {
	length := 2
	if need.All() && !invariants.Race { // the race detector would need minutes, and there is only one goroutine
		length = 3
	}
	for name, missed := range map[string]bool{"a grant": false, "a grant that node 3 misses": true} {
		t.Run(name, func(t *testing.T) {
			for _, story := range allStories(length) {
				w := skewedNet(t)
				w.cut[3] = missed
				w.nodes[1].submit(0, 1, grant("a", 1))
				checkClocks(w, story)
			}
		})
	}
	t.Run("a membership change", func(t *testing.T) {
		for _, story := range allStories(length - 1) {
			w := skewedNet(t)
			if err := w.nodes[1].AddLearner(state.Member{ID: 9, Name: "n9", Client: "c9"}); err != nil {
				t.Fatal(err)
			}
			checkClocks(w, story)
		}
	})
}
