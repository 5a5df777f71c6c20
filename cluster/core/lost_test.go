package core

import (
	"fmt"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// newNetWithSnapshot makes a net led by node 1. Node 3 is cut off and lacks 5 keys, which it can
// only get with a snapshot.
func newNetWithSnapshot(t *testing.T) *net {
	t.Helper()
	w := newNet(t, 3)
	n := w.elect(1)
	w.cut[3] = true
	for i := range uint64(5) {
		n.submit(0, i+1, grant(fmt.Sprint("key", i), i+1))
		w.runUntilIdle()
	}
	n.takeSnapshot(t)
	n.Compact(n.Machine().Index())
	return w
}

// A snapshot that is lost without a word keeps the leader from sending anything
// else to that node, for ever: the connection that loses one has to report it.
func TestLostSnapshotMustBeReported(t *testing.T) {
	w := newNetWithSnapshot(t)
	n, lost := w.nodes[1], 0
	w.lost = func(m *raftpb.Message) bool {
		if m.GetType() == raftpb.MsgSnap && lost == 0 {
			lost++
			return true
		}
		return false
	}
	w.cut[3] = false
	w.tick(3 * electionTicks)
	if lost != 1 || w.nodes[3].Machine().Len() != 0 {
		t.Fatalf("%d snapshots were lost, the node has %d keys", lost, w.nodes[3].Machine().Len())
	}
	n.Unreachable(3)
	n.SnapshotSent(3, false)
	w.tick(3)
	if w.nodes[3].Machine().Len() != 5 {
		t.Fatalf("the node has %d keys", w.nodes[3].Machine().Len())
	}
	w.equal()
}

// A snapshot that has arrived is not sent again, though the answer to it is lost.
func TestSnapshotIsSentOnce(t *testing.T) {
	w := newNetWithSnapshot(t)
	snapshots, answers := 0, 0
	w.lost = func(m *raftpb.Message) bool {
		switch {
		case m.GetType() == raftpb.MsgSnap:
			snapshots++
		case m.GetType() == raftpb.MsgAppResp && m.GetFrom() == 3 && snapshots > 0:
			answers++
			return answers == 1
		}
		return false
	}
	w.cut[3] = false
	w.tick(3 * electionTicks)
	if snapshots != 1 || answers < 2 {
		t.Errorf("%d snapshots, %d answers", snapshots, answers)
	}
	w.equal()
}

// An entry moves the commit index of followers that have it only with the next entry or
// heartbeat. One that was lost without a word is still found, though nothing follows it.
func TestLostEntryIsSentAgain(t *testing.T) {
	w := newNet(t, 3)
	n := w.elect(1)
	w.tick(1)
	appends := 0
	w.lost = func(m *raftpb.Message) bool {
		if m.GetType() == raftpb.MsgApp {
			appends++
			return m.GetTo() == 3
		}
		return false
	}
	n.submit(0, 1, grant("a", 1))
	w.runUntilIdle()
	if n.confirmed[0] != 1 || appends != 2 {
		t.Errorf("turn %d is confirmed after %d appends, want 2", n.confirmed[0], appends)
	}
	w.lost = nil
	w.tick(3)
	w.equal()
}

// What a node has seen of the disk of another one tells an old copy of it apart.
func TestDiskPositionsAreTracked(t *testing.T) {
	w := newNet(t, 5)
	n := w.elect(1)
	witness := func(by, of *node) {
		t.Helper()
		if got, want := by.Seen(of.id, of.Term()), of.Position(); got != want {
			t.Errorf("node %d has seen node %d at %+v, want %+v", by.id, of.id, got, want)
		}
	}
	n.submit(0, 1, grant("a", 1))
	w.runUntilIdle()
	for id := uint64(2); id <= 5; id++ {
		witness(n, w.nodes[id])
	}
	w.tick(1)
	witness(w.nodes[2], n)
}

// A node must not be taken for an old copy because of entries that it never had, or that a later leader
// took back.
func TestTrackedPositionIsNeverAhead(t *testing.T) {
	w := newNet(t, 5)
	n := w.elect(1)
	w.cut[5] = true
	behind := w.nodes[5].Position().Index
	n.submit(0, 1, grant("a", 1))
	w.runUntilIdle()
	agreed := n.Commit()
	if err := n.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: new(uint64(5)), To: new(uint64(1)), Term: new(n.Term()),
		Reject: new(true), Index: &agreed, RejectHint: &behind, LogTerm: new(n.Term())}); err != nil {
		t.Fatal(err)
	}
	w.cut[3], w.cut[4] = true, true
	n.submit(0, 2, grant("b", 2)) // only node 2 gets this entry
	w.runUntilIdle()
	for id, want := range map[uint64]uint64{2: agreed, 5: behind} {
		if got := n.Seen(id, n.Term()+1).Index; got > want {
			t.Errorf("node %d is said to have had entry %d, want %d at most", id, got, want)
		}
	}
}
