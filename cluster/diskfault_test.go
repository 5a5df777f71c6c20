package cluster

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/state"
)

// Slow writes less than stallGap apart count as one stall. A single slow write counts only while it is in flight.
func TestStallSpansSlowWrites(t *testing.T) {
	const s = time.Second
	var m stallMeter
	start := time.Now()
	for _, step := range []struct {
		what          string
		at, write     time.Duration
		finishes      bool
		lengthOfStall time.Duration
	}{
		{"a write is almost slow", 1 * s, slowWrite - 1, true, 0},
		{"a slow write is in flight", 2 * s, slowWrite, false, 1 * s},
		{"it finishes, and may have been a pause of the process", 3 * s, 2 * s, true, 0},
		{"the next write begins just in time", 8*s + s/2, s/2 + 1, false, 0},
		{"it turns slow", 9 * s, s + 1, false, 8 * s},
		{"it finishes", 10 * s, 2*s + 1, true, 9 * s},
		{"a fast write does not prolong the stall", 11 * s, time.Millisecond, true, 9 * s},
		{"the stall is almost over", 10*s + stallGap - 1, 0, false, 9 * s},
		{"it is over", 10*s + stallGap, 0, false, 0},
		{"another one begins", 18 * s, 3 * s, true, 0},
		{"its second write is just slow", 19 * s, slowWrite, true, 4 * s},
	} {
		now, writing := start.Add(step.at), step.write
		if step.finishes {
			m.record(now, step.write)
			writing = 0
		}
		if got := m.length(now, writing); got != step.lengthOfStall {
			t.Errorf("%s: %v, want %v", step.what, got, step.lengthOfStall)
		}
	}
}

// The durations in a member's hello, in nanoseconds, decide whether its disk counts as slow or hung.
func TestDiskFaultOfAMember(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2})
	for report, want := range map[string]string{
		`"stall": 0`: "",
		`"stall": 1999999999, "writing": 1999999999, "snapshotting": 4999999999`: "",
		`"stall": 2000000000, "writing": 2000000000, "snapshotting": 5000000000`: "hung",
		`"stall": 2000000000, "snapshotting": 5000000000`:                        "slow",
		`"stall": 0, "snapshotting": 5000000000`:                                 "snapshot_hung",
	} {
		var a helloAnswer
		if err := json.Unmarshal([]byte(`{"id": "2", `+report+`}`), &a); err != nil {
			t.Fatal(err)
		}
		n.noteAnswer("n2", &a)
		n.peers.Load().of(2).answeredAt = time.Now().Add(time.Hour)
		if got := n.healthOf("n2").DiskFault; got != want {
			t.Errorf("%s: the fault is %q, want %q", report, got, want)
		}
	}
}

// A leader announces no commit beyond its disk, and a suspended follower hears of none.
func TestEntriesBehindOfABadDisk(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2})
	applied := n.meter.applied.Load()
	n.noteAnswer("n2", &helloAnswer{Applied: applied, hello: hello{ID: 2, diskReport: diskReport{Unsynced: 7}}})
	if got := n.healthOf("n2").Behind; got != 7 {
		t.Errorf("the leader is %d entries behind, want 7", got)
	}
	n.noteAnswer("n2", &helloAnswer{Applied: applied + 9, hello: hello{ID: 2}})
	if got := n.healthOf("n1").Behind; got != 9 {
		t.Errorf("this node is %d entries behind, want 9", got)
	}
}

func TestHelloTellsWhatTheDiskLacks(t *testing.T) {
	n := newSteppedNode(t)
	n.meter.unsynced.Store(7)
	if got := n.hello().Unsynced; got != 7 {
		t.Errorf("%d entries, want 7", got)
	}
}

// The last report of a dead member would keep the alert on its disk firing, and blame that disk for a lost quorum.
func TestDiskFaultEndsWithItsMember(t *testing.T) {
	n := newSteppedNode(t)
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2})
	n.noteAnswer("n2", &helloAnswer{hello: hello{ID: 2, Writing: time.Minute, diskReport: diskReport{Stall: time.Minute}}})
	for silent, named := range map[time.Duration]bool{-time.Hour: true, unreachableAfter + 1: false} {
		n.peers.Load().of(2).answeredAt = time.Now().Add(-silent)
		if h := n.healthOf("n2"); (h.StallSeconds != nil) != named {
			t.Errorf("silent for %v: %+v", silent, h)
		}
		if why := n.whyNotReady(); strings.HasSuffix(why, "; the disk of n2 hangs") != named {
			t.Errorf("silent for %v: %q", silent, why)
		}
	}
}
