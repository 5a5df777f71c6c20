package cluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
	_ "ticketing.example/internal/test/seed"
	"ticketing.example/internal/test/servertest"
)

var epoch = time.Unix(1e9, 0)

// stallPattern is a disk that stalls for length at first, and then periodically; with a period of 0, only once.
type stallPattern struct{ first, length, period time.Duration }

// at returns what the disk has recorded by then.
func (p stallPattern) at(now time.Duration) (h stallHistory) {
	for began := p.first; p.length > 0 && began+minStall <= now; began += p.period {
		if h = append(h, stall{epoch.Add(began), epoch.Add(min(now, began+p.length))}); p.period == 0 {
			break
		}
	}
	return h
}

type transferAt struct {
	at time.Duration
	to int
}

// transfers lets disk 0 lead, and decides at each hello for 90 s.
func transfers(disks ...stallPattern) (all []transferAt) {
	for now, leader := time.Duration(0), 0; now < 3*stallWindow/2; now += helloInterval {
		var others []*hello
		for i, d := range disks {
			if i != leader { // a follower's answer is one hello interval old
				others = append(others, &hello{ID: uint64(i), Stalled: new(d.at(now - helloInterval).total(epoch.Add(now - helloInterval)))})
			}
		}
		if best := steadierDisk(epoch.Add(now), disks[leader].at(now), 0, others); best != nil {
			leader = int(best.ID)
			all = append(all, transferAt{now, leader})
		}
	}
	return all
}

func TestStallPatterns(t *testing.T) {
	const s = time.Second
	sound, hiccup, bad := stallPattern{}, stallPattern{0, 600 * time.Millisecond, 0}, stallPattern{s, 2 * s, 3 * s}
	for what, c := range map[string]struct {
		disks []stallPattern
		want  []transferAt
	}{
		"one hiccup, one sound disk": {[]stallPattern{bad, hiccup, sound}, []transferAt{{5 * s, 2}}},
		"two hiccups":                {[]stallPattern{bad, hiccup, hiccup}, []transferAt{{7500 * time.Millisecond, 1}}},
		"two bad disks":              {[]stallPattern{bad, bad, sound}, []transferAt{{5 * s, 2}}},
		"only bad disks":             {[]stallPattern{bad, bad, bad}, nil},
		"half as bad":                {[]stallPattern{bad, {s, s, 3 * s}}, nil},
		"bad followers":              {[]stallPattern{hiccup, bad, bad}, nil},
		"rare stalls":                {[]stallPattern{{s, s, 40 * s}, hiccup, sound}, nil},
		"equal disks in turns":       {[]stallPattern{{0, 3 * s / 2, 6 * s}, {2 * s, 3 * s / 2, 6 * s}, {4 * s, 3 * s / 2, 6 * s}}, nil},
		"the next disk goes bad too": {[]stallPattern{{s, 4 * s, 0}, hiccup, {70 * s, 2 * s, 3 * s}}, []transferAt{{4 * s, 2}, {74 * s, 0}}},
	} {
		if got := transfers(c.disks...); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", what, got, c.want)
		}
	}
}

func drawDuration(t *rapid.T, label string, least, most time.Duration) time.Duration {
	return time.Duration(rapid.Int64Range(least.Milliseconds(), most.Milliseconds()).Draw(t, label)) * time.Millisecond
}

func TestEqualDisksKeepTheirLeader(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		length := drawDuration(t, "length", minStall, 2*time.Second)
		period := length + drawDuration(t, "gap", 2*helloInterval, stallWindow)
		disks := make([]stallPattern, rapid.IntRange(2, 5).Draw(t, "disks"))
		for i := range disks {
			disks[i] = stallPattern{drawDuration(t, "first", 0, period), length, period}
		}
		if got := transfers(disks...); len(got) > 0 {
			t.Fatal(got)
		}
	})
}

func TestSoundDiskEndsUpLeading(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		disks := make([]stallPattern, rapid.IntRange(2, 5).Draw(t, "disks"))
		sound := rapid.IntRange(1, len(disks)-1).Draw(t, "sound")
		for i := range disks {
			if length := drawDuration(t, "length", minStall, 3*time.Second); i != sound {
				disks[i] = stallPattern{drawDuration(t, "first", 0, 10*time.Second), length, length + drawDuration(t, "gap", time.Second, 5*time.Second)}
			}
		}
		if got := transfers(disks...); len(got) == 0 || len(got) >= len(disks) || got[len(got)-1].to != sound {
			t.Fatal(got)
		}
	})
}

func TestRecoveredDiskKeepsLeading(t *testing.T) {
	own, sound := stallPattern{0, 20 * time.Second, 0}.at(time.Hour), []*hello{{Stalled: new(time.Duration)}}
	if steadierDisk(epoch.Add(20*time.Second), own, 0, sound) == nil || steadierDisk(epoch.Add(22*time.Second), own, 0, sound) != nil {
		t.Error("a transfer must follow a stall directly")
	}
}

func TestStalledTimeOfEarlierReleases(t *testing.T) {
	own := stallPattern{0, time.Hour, 0}.at(time.Hour)
	for said, want := range map[string]bool{
		`{"stalled":0,"sync":9000000}`:                        true,
		`{"stalled":600000000,"stalls":true}`:                 true,
		`{"settings":{"client_tls":"off"}}`:                   true, // 0.4.0 would tell of a stall
		`{"settings":{"client_tls":"off"},"stalls":true}`:     false,
		`{"settings":{"client_tls":"off"},"sync":9000000}`:    false, // 0.4.0 would transfer leadership back
		`{"settings":{"max_hold_seconds":250},"sync":100000}`: false, // 0.3.0
		`{}`: false,
	} {
		var h hello
		if err := json.Unmarshal([]byte(said), &h); err != nil {
			t.Fatal(err)
		}
		if got := steadierDisk(epoch.Add(time.Hour), own, time.Millisecond, []*hello{&h}) != nil; got != want {
			t.Errorf("%s: transfer %v, want %v", said, got, want)
		}
	}
}

func TestFastDiskThatStallsDoesNotGetLeadershipBack(t *testing.T) {
	for stalled, want := range map[time.Duration]bool{0: true, time.Second: true, maxDiskLag: false} {
		if got := fasterDisk(10*time.Millisecond, 0, []*hello{{Sync: time.Millisecond, Stalled: &stalled}}) != nil; got != want {
			t.Errorf("stalled for %v: transfer %v, want %v", stalled, got, want)
		}
	}
}

// Such a disk would lag behind its followers, and hand leadership back after maxDiskLag.
func TestStallingDiskDoesNotHandOverToOneThatAlwaysLags(t *testing.T) {
	own := stallPattern{0, time.Hour, 0}.at(time.Hour)
	for _, c := range []struct {
		own   time.Duration
		syncs []time.Duration
		want  time.Duration // 0: no transfer
	}{
		{time.Millisecond, []time.Duration{heartbeatInterval}, 0},
		{time.Millisecond, []time.Duration{heartbeatInterval - 1}, heartbeatInterval - 1},
		{heartbeatInterval, []time.Duration{2 * heartbeatInterval}, 2 * heartbeatInterval},
		{time.Millisecond, []time.Duration{9 * time.Millisecond, time.Millisecond, 8 * time.Millisecond}, time.Millisecond},
	} {
		var candidates []*hello
		for _, sync := range c.syncs {
			candidates = append(candidates, &hello{Sync: sync, Stalled: new(time.Duration)})
		}
		if got := cmp.Or(steadierDisk(epoch.Add(time.Hour), own, c.own, candidates), &hello{}).Sync; got != c.want {
			t.Errorf("from %v to one of %v: %v, want %v", c.own, c.syncs, got, c.want)
		}
	}
}

func TestStalledTimeOfTheLastMinute(t *testing.T) {
	var w writeMonitor
	write := func(began, took time.Duration) {
		w.begin(epoch.Add(began))
		w.maybeNoteStall(epoch.Add(began + took/2))
		w.end(epoch.Add(began + took))
	}
	write(0, 2*time.Second)
	write(3*time.Second, minStall-1)
	write(4*time.Second, minStall)
	for now, want := range map[time.Duration]time.Duration{
		5 * time.Second: 2*time.Second + minStall, 61 * time.Second: time.Second + minStall, 63 * time.Second: minStall, time.Hour: 0,
	} {
		if got := w.history().total(epoch.Add(now)); got != want {
			t.Errorf("after %v: %v, want %v", now, got, want)
		}
	}
	if write(time.Hour, time.Second); len(w.history()) != 1 {
		t.Errorf("%d stalls are remembered", len(w.history()))
	}
}

func TestOnlyFitVotersThatAnswerAreCandidates(t *testing.T) {
	n := byHand(t)
	var members []state.Member
	for id := range uint64(4) {
		members = append(members, state.Member{Name: fmt.Sprint("n", id+2), ID: id + 2})
	}
	n.found(t, members...)
	n.links.syncMembers()
	for _, m := range members {
		n.noteAnswer(m.Name, &helloAnswer{hello: hello{Node: m.Name, ID: m.ID, Settings: &replica.Settings{Auth: m.ID != 2}}})
	}
	n.links.known["n3"].failures = 1
	n.noteAnswer("n4", &helloAnswer{hello: hello{Node: "n4", ID: 9}}) // n4's disk was replaced
	if got := n.links.candidates(n.view.Load()); len(got) != 1 || got[0].Node != "n5" {
		t.Errorf("%d candidates: %v", len(got), got)
	}
	n.stop(nil) // so that a transfer fails
	n.links.startTransfer("n5")
	if !servertest.Until(func() bool { return !n.links.transferring.Load() }) || len(n.links.candidates(n.view.Load())) != 0 {
		t.Error("a failed transfer is tried again at once")
	}
	n.links.failedTransfers.Store("n5", time.Now().Add(-transferBackoff))
	if len(n.links.candidates(n.view.Load())) != 1 {
		t.Error("a failed transfer is never tried again")
	}
}
