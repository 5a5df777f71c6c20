package histogram

import (
	"math"
	"testing"
)

func TestBounds(t *testing.T) {
	for i := range Buckets - 1 {
		bound := Bound(i)
		if bound != 1<<16<<i {
			t.Errorf("bound %d is %d", i, bound)
		}
		for ns, want := range map[int64]int{int64(bound) - 1: i, int64(bound): i + 1} {
			var h Durations
			h.Observe(ns)
			if h.Buckets[want] != 1 || h.Count() != 1 || h.SumNanos != uint64(ns) {
				t.Errorf("%d ns: want it in bucket %d: %+v", ns, want, h)
			}
		}
	}
	if bound := Bound(Buckets - 1); bound != 0 {
		t.Errorf("the last bucket has the bound %d", bound)
	}
}

func TestEnds(t *testing.T) {
	var h Durations
	for _, ns := range []int64{-1, math.MinInt64, 0, 1} {
		h.Observe(ns)
	}
	h.Observe(math.MaxInt64)
	if got := h.Buckets[0]; got != 4 {
		t.Errorf("the first bucket counts %d durations, want 4", got)
	}
	if got := h.Buckets[Buckets-1]; got != 1 {
		t.Errorf("the last bucket counts %d durations, want 1", got)
	}
	if got := h.Count(); got != 5 {
		t.Errorf("Count is %d, want 5", got)
	}
	if want := uint64(math.MaxInt64 + 1); h.SumNanos != want {
		t.Errorf("SumNanos is %d, want %d", h.SumNanos, want)
	}
}
