package bench

import (
	"slices"
	"testing"
	"time"
)

// One slow reply does not make a run worse.
func TestCompareShowsTheTailWithoutAVerdict(t *testing.T) {
	a, b := made(30, 1000, 0.03, time.Millisecond), made(30, 1000, 0.03, time.Millisecond)
	latency := b.Latency["granted"]
	latency.P999, latency.Max, b.Series[7].Max = 5e6, 6e6, 6e6
	b.Latency["granted"] = latency
	verdicts := map[string]Verdict{}
	for _, row := range Compare(a, b).Rows {
		verdicts[row.Name] = row.Verdict
	}
	for name, want := range map[string]Verdict{"p99 of grants": Same, "p99.9 of grants": NotJudged, "max of grants": "not judged"} {
		if got := verdicts[name]; got != want {
			t.Errorf("the verdict on %s is %q, want %q", name, got, want)
		}
	}
}

func TestCompareWarnsOfMisleadingRuns(t *testing.T) {
	sound := made(30, 1000, 0, time.Millisecond)
	sound.Setup.Wait, sound.Counts.Timeout = 30, 0
	for want, change := range map[string]func(*Result){
		"B has measured nothing":                          func(r *Result) { r.Counts = Counts{} },
		"B was interrupted after 3.0 s":                   func(r *Result) { r.Interrupted = true },
		"B counts 7 requests that stalled across its end": func(r *Result) { r.Late = 7 },
		"B was paused for 2.0 s":                          func(r *Result) { r.Paused = 2 },
		"B counts 7 attempts that were refused as busy":   func(r *Result) { r.Counts.Busy = 7 },
		"B counts 7 attempts that timed out":              func(r *Result) { r.Counts.Timeout = 7 },
	} {
		other := *sound
		change(&other)
		if got := Compare(sound, &other).Warnings; !slices.Equal(got, []string{want}) {
			t.Errorf("the warnings are %q, want only %q", got, want)
		}
	}
}
