package core

import (
	"fmt"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// Node 3 is behind, answers heartbeats, and acknowledges nothing.
func TestReadsDoNotRepeatAProbe(t *testing.T) {
	const missed, ticks = 50, 5
	w := newNet(t, 3)
	leader := w.elect(1)
	w.cut[3] = true
	seq := uint64(0)
	for seq < missed {
		seq++
		leader.submit(0, seq, grant(fmt.Sprint(seq), seq))
		w.runUntilIdle()
	}
	leader.Unreachable(3)
	w.cut[3] = false
	appends, entries := 0, 0
	w.lost = func(m *raftpb.Message) bool {
		if m.GetType() != raftpb.MsgApp || m.GetTo() != 3 {
			return false
		}
		appends, entries = appends+1, entries+len(m.GetEntries())
		return true
	}
	for range ticks {
		w.tick(1)
		for range 20 {
			seq++
			leader.submit(0, seq, nil)
			w.runUntilIdle()
		}
	}
	if appends != ticks || entries != missed {
		t.Errorf("%d appends with %d entries, want %d with %d", appends, entries, ticks, missed)
	}
	w.cut[2] = true
	leader.submit(0, seq+1, nil)
	w.runUntilIdle()
	if w.tick(1); leader.confirmed[0] != seq+1 {
		t.Error("a read that needs node 3 is not confirmed")
	}
	w.lost, w.cut[2] = nil, false
	w.tick(2)
	w.equal()
}
