package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestLateFollower(t *testing.T) {
	w := newNet(t, 3)
	leader := w.elect(1)
	w.tick(1)
	late := func() (n int) {
		for id := range w.nodes {
			if leader.IsLate(id) {
				n++
			}
		}
		return n
	}
	if late() != 0 {
		t.Fatal("a follower is late after a tick")
	}
	leader.submit(0, 1, grant("key", 1))
	w.runUntilIdle()
	if late() != 1 {
		t.Fatalf("%d followers are late after an entry, want the slower one", late())
	}
	w.tick(1)
	again := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(leader.Term()), Index: new(leader.Commit())}
	if err := leader.Step(again); err != nil {
		t.Fatal(err)
	}
	if late() != 0 {
		t.Error("a follower that repeats an acknowledgement is late")
	}

	w.cut[3] = true // the other one is needed, whichever was faster
	for seq := uint64(2); seq < 5; seq++ {
		leader.submit(0, seq, grant("key"+string('0'+rune(seq)), seq))
		w.runUntilIdle()
		if leader.IsLate(2) {
			t.Fatalf("a follower is late whose acknowledgement was needed")
		}
	}
}

// With five nodes, the first follower that acknowledges an entry is needed. It repeats the
// acknowledgement when the entry is committed, and is not late for that.
func TestFirstOfFiveIsNotLate(t *testing.T) {
	w := newNet(t, 5)
	leader := w.elect(1)
	w.tick(1)
	for id := uint64(2); id <= 5; id++ {
		w.cut[id] = true
	}
	leader.submit(0, 1, grant("key", 1))
	w.runUntilIdle()
	last, _ := leader.storage.LastIndex()
	for _, from := range []uint64{2, 3, 2, 4} {
		m := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: &from, To: new(uint64(1)), Term: new(leader.Term()), Index: &last}
		if err := leader.Step(m); err != nil {
			t.Fatal(err)
		}
	}
	for id, want := range map[uint64]bool{2: false, 3: false, 4: true} {
		if leader.IsLate(id) != want {
			t.Errorf("node %d is late: %v", id, !want)
		}
	}
}
