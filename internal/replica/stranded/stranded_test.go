package stranded

import (
	"math/rand/v2"
	"testing"
	"time"
)

const ms = time.Millisecond

var start = time.Unix(1_800_000_000, 0)

func TestAClientMustComeBack(t *testing.T) {
	for _, uptime := range []time.Duration{0, 20 * 365 * 24 * time.Hour} {
		for absence, want := range map[time.Duration]bool{0: false, 1999 * ms: false, 2000 * ms: true, 15000 * ms: true, 15001 * ms: false} {
			d, first := New(start), start.Add(uptime)
			second := first.Add(absence)
			d.Redirected(7, first)
			d.Redirected(7, second)
			if d.HasStranded(second) != want || d.HasStranded(second.Add(5000*ms)) != want {
				t.Errorf("back after %v: want %v", absence, want)
			}
			if d.HasStranded(second.Add(5001 * ms)) {
				t.Errorf("back after %v: it counts for more than 5 s", absence)
			}
		}
	}
}

func TestManyClients(t *testing.T) {
	d, random, now := New(start), rand.New(rand.NewPCG(1, 1)), start
	for range 6000 { // 100 per second, each of which finds the leader
		now = now.Add(10 * ms)
		d.Redirected(random.Uint64(), now)
		if d.HasStranded(now) {
			t.Fatal("clients that come once count as stranded")
		}
	}
	for round := range 9 { // many more than are remembered, and each polls four times per second
		now = now.Add(250 * ms)
		same := rand.New(rand.NewPCG(2, 2))
		for range 20_000 {
			d.Redirected(same.Uint64(), now)
		}
		if want := round == 8; d.HasStranded(now) != want {
			t.Fatalf("round %d: want %v", round, want)
		}
	}
}

func TestRequestsAreNeededOnlyDuringACut(t *testing.T) {
	d := New(start)
	for _, step := range []struct {
		at        time.Duration
		cut, want bool
	}{{0, true, false}, {1499 * ms, true, false}, {1500 * ms, true, true}, {2000 * ms, false, false}, {3000 * ms, true, false}} {
		now := start.Add(step.at)
		d.SetCut(step.cut, now)
		if d.NeedsRequests(now) != step.want {
			t.Errorf("%+v: got the opposite", step)
		}
	}
}
