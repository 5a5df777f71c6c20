package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

func TestStalledFor(t *testing.T) {
	const second = 1000 / TickMillis // ticks
	w := newNet(t, 3)
	leader := w.elect(1)
	want := func(when string, stalled time.Duration) {
		t.Helper()
		if got := leader.StalledFor(leader.clock.now).Round(time.Second); got != stalled {
			t.Errorf("%s: stalled for %v, want %v", when, got, stalled)
		}
	}
	w.tick(2 * second)
	want("idle", 0)

	w.lost = func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp }
	leader.submit(0, 1, grant("k", 1))
	w.tick(4 * second)
	want("without a commit", 4*time.Second)

	w.lost = func(m *raftpb.Message) bool {
		m.Context = nil // so heartbeats pass, but prove nothing
		return false
	}
	w.tick(second)
	want("without a proof", time.Second)

	w.lost = nil
	w.tick(second)
	want("afterwards", 0)
}
