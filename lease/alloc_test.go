package lease

import (
	"testing"
	"time"
)

// In steady state, adding, cancelling and expiring timers allocates nothing. Each expired timer is added again,
// so the wheel keeps its size.
func TestNoAllocations(t *testing.T) {
	const timers = 10_000 // a millisecond apart
	const span = timers * time.Millisecond
	now := Instant(1)
	w := NewWheel(now)
	for i := range uint32(timers) {
		w.Add(now.Add(time.Duration(i)*time.Millisecond), i)
	}
	allocs := testing.AllocsPerRun(1000, func() {
		w.Cancel(w.Add(now.Add(span/2), 1))
		now = now.Add(3 * time.Millisecond)
		for now >= w.Next() {
			if value, ok := w.Expire(now); ok {
				w.Add(now.Add(span), value)
			}
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations per run, want 0", allocs)
	}
}
