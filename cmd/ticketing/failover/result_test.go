package failover

import (
	"strings"
	"testing"
	"time"
)

func TestAdvisedLease(t *testing.T) {
	usual := Setup{Lease: 30}
	for name, c := range map[string]struct {
		setup   Setup
		outages []Outage
		want    float64
	}{
		"no outage":           {Setup{Lease: 1}, nil, 0},
		"just covered":        {usual, []Outage{{Seconds: 16, LeastLeaseLeft: 4}}, 0},
		"survived by luck":    {usual, []Outage{{Seconds: 16.1, LeastLeaseLeft: 4}}, 31},
		"a reboot":            {usual, []Outage{{Seconds: 90}}, 141},
		"never ended":         {usual, []Outage{{Seconds: 90, Unserved: 1}}, 0},
		"never shorter":       {Setup{Lease: 200}, []Outage{{Seconds: 90}}, 0},
		"the least lease":     {Setup{Lease: 2}, []Outage{{Seconds: 2}}, 10},
		"the least with TLS":  {Setup{Lease: 2, TLS: true}, []Outage{{Seconds: 2}}, 30},
		"close faults":        {usual, []Outage{{Seconds: 10}, {From: 14, Seconds: 10}}, 42},
		"separate faults":     {usual, []Outage{{Seconds: 10}, {From: 15, Seconds: 10}}, 0},
		"the test was paused": {usual, []Outage{{Seconds: 60, Lag: 59}}, 0},
		"pause after a crash": {usual, []Outage{{Seconds: 32, LeastLeaseLeft: 18}}, 0},
	} {
		r := Result{Setup: c.setup, Outages: c.outages}
		if got := r.adviseLease(); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestLongTimelineKeepsItsWorstValues(t *testing.T) {
	const ticks = 10*maxPoints + 1
	var line timeline
	for i := 1; i <= ticks; i++ {
		line.addGrant(time.Duration(i%777) * time.Second)
		line.addTick(time.Duration(i)*time.Second, i%777, time.Duration(1+i%777)*time.Second)
	}
	all := line.points[0]
	for _, p := range line.points[1:] {
		all = all.merge(p)
	}
	want := Point{Seconds: ticks, Grants: ticks, SlowestGrant: 776, Unserved: 776, LeastLeaseLeft: 1}
	if all != want || len(line.points) > maxPoints {
		t.Errorf("%d points with %+v", len(line.points), all)
	}
}

func TestAnOutageTooLongForAnyLease(t *testing.T) {
	simulate(t, func(r *rig) {
		rehearsal := r.start()
		r.pause(200 * time.Second)
		r.stop(rehearsal, 1, "no lease is sure to survive")
	})
}

func TestPage(t *testing.T) {
	simulate(t, func(r *rig) {
		rehearsal := r.start()
		r.net.Kill(serverHost)
		time.Sleep(200 * time.Second)
		result := r.stop(rehearsal, 1, "FAILED: ", " leases lost\n")
		result.FirstLoss = "<script>alert"
		var page strings.Builder
		if err := result.WriteReport(&page); err != nil {
			r.Fatal(err)
		}
		for text, want := range map[string]int{"<svg": 3, `<rect class="outage"`: 3, "NO SERVICE": 1, "&lt;script&gt;alert": 1, "NaN": 0, "<h2>FAILED: ": 1, `class="good"`: 0, "survive": 0} {
			r.near("the count of "+text, float64(strings.Count(page.String(), text)), float64(want), 0)
		}
	})
}
