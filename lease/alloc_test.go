package lease

import (
	"testing"
	"time"
)

// In steady state, adding, cancelling and expiring timers allocates nothing. Each expired timer is added again,
// so the wheel keeps its size.
func TestNoAllocations(t *testing.T) {
	now := Instant(1)
	w := NewWheel(now)
	for i := range uint32(10_000) {
		w.Add(now.Add(time.Duration(i)*time.Millisecond), i)
	}
	allocs := testing.AllocsPerRun(1000, func() {
		w.Cancel(w.Add(now.Add(5*time.Second), 1))
		now = now.Add(3 * time.Millisecond)
		for now >= w.Next() {
			if value, ok := w.Expire(now); ok {
				w.Add(now.Add(10*time.Second), value)
			}
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations per run, want 0", allocs)
	}
}
