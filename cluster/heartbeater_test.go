package cluster

import (
	"testing"
	"time"

	"ticketing.example/cluster/state"
)

func TestLeaderWriteTimeout(t *testing.T) {
	const fast, stall = 50 * time.Millisecond, 1500 * time.Millisecond
	n := byHand(t)
	n.found(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3", ID: 3})
	n.meter.recordSync(stall)
	now := time.Now()
	write := func(took, others time.Duration) {
		n.diskWrites.begin(now)
		n.diskWrites.quorumTook, now = others, now.Add(took)
		n.diskWrites.end(now)
	}
	want := func(when string, timeout time.Duration) {
		t.Helper()
		n.diskWrites.quorumTook = fast
		if got := n.leaderWriteTimeout(); got != timeout {
			t.Errorf("%s: %v, want %v", when, got, timeout)
		}
	}
	n.noteAnswer("stranger", &helloAnswer{hello: hello{ID: 9, Stalls: true}})
	want("only its own disk stalls", slowWriteFactor*fast)
	n.noteAnswer("n2", &helloAnswer{hello: hello{ID: 2, Stalls: true}})
	want("another disk stalls too", maxDiskLag)
	write(stall, fast)
	want("after one slow write", maxDiskLag-stall)
	write(stall, fast)
	want("after two", slowWriteFactor*fast)
	write(time.Millisecond, 0)
	want("after a fast write", maxDiskLag)
	write(minStall, fast)
	now = now.Add(maxLagGap)
	write(minStall, fast)
	want("after two that were far apart", maxDiskLag-2*minStall)
	now = now.Add(time.Second)
	write(minStall, fast)
	want("after one that followed soon", maxDiskLag-3*minStall-time.Second)
	write(stall, stall/slowWriteFactor)
	want("after a write that was slow everywhere", maxDiskLag)
	n.peers.Load().of(2).answeredAt = time.Now().Add(-stallWindow)
	want("the other node has gone", slowWriteFactor*fast)
}

func TestHelloTellsOfAStallForAWhile(t *testing.T) {
	n := byHand(t)
	n.found(t, state.Member{Name: "n2", ID: 2})
	if n.maybeKeepAlive(); n.hello().Stalls {
		t.Error("without a write")
	}
	n.diskWrites.begin(time.Now().Add(-minStall))
	if n.maybeKeepAlive(); !n.hello().Stalls {
		t.Error("not during the stall")
	}
	n.diskWrites.lastStall.Store(new(time.Now().Add(-stallWindow)))
	if n.hello().Stalls {
		t.Error("long after it")
	}
}
