package procs

import (
	"runtime/debug"
	"slices"
	"testing"
)

func TestGCIsRelaxedOnlyWhileBusy(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	for gogc, want := range map[string][]int{"": {50, 200, 50}, "50": {50, 50, 50}} {
		t.Setenv("GOGC", gogc)
		var seen []int
		look := func() bool {
			seen = append(seen, readMetric("/gc/gogc:percent"))
			return len(seen) < 2
		}
		new(Governor).RelaxGCWhile(look)
		look()
		if !slices.Equal(seen, want) {
			t.Errorf("GOGC=%s: the percentage was %v, want %v", gogc, seen, want)
		}
	}
}

func TestRelaxedGarbageIsBounded(t *testing.T) {
	for mebibytes, want := range map[int]int{0: 200, 128: 200, 256: 100, 512: 50, 1024: 50} {
		if got := relaxedPercent(50, mebibytes<<20); got != want {
			t.Errorf("%d MiB in use: %d %%, want %d", mebibytes, got, want)
		}
	}
}
