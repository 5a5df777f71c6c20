package lease

import (
	"testing"
	"time"
)

const (
	loadedSpan       = 30 * time.Second // how far ahead the timers of a loaded wheel reach
	timePerOperation = time.Microsecond // how far the clock moves between two Adds
)

// loadedWheel returns a wheel with n timers that are spread over loadedSpan, and its current time.
func loadedWheel(n int) (*Wheel, Instant) {
	w, now := NewWheel(1), Instant(1)
	for i := range n {
		ahead := (time.Duration(i) * time.Millisecond) % loadedSpan
		w.Add(now.Add(ahead), uint32(i))
	}
	return w, now
}

// BenchmarkAddCancel adds and cancels a timer among 100,000, as for a waiter that gets its lock.
func BenchmarkAddCancel(b *testing.B) {
	w, now := loadedWheel(100_000)
	b.ReportAllocs()
	for b.Loop() {
		now = now.Add(timePerOperation)
		w.Cancel(w.Add(now.Add(10*time.Second), 1))
	}
}

// BenchmarkAddCancelAlone does the same in an empty wheel, where each Cancel must recompute Next.
func BenchmarkAddCancelAlone(b *testing.B) {
	w, now := NewWheel(1), Instant(1)
	b.ReportAllocs()
	for b.Loop() {
		now = now.Add(timePerOperation)
		w.Cancel(w.Add(now.Add(10*time.Second), 1))
	}
}

// BenchmarkExpire measures the whole life of a timer among 100,000: it is added loadedSpan ahead, cascades once
// and expires.
func BenchmarkExpire(b *testing.B) {
	w, now := loadedWheel(100_000)
	b.ReportAllocs()
	for b.Loop() {
		for {
			value, ok := w.Expire(now)
			if ok {
				w.Add(now.Add(loadedSpan), value)
				break
			}
			now = w.Next()
		}
	}
}

// BenchmarkNext measures the check that precedes every command: whether a timer is due.
func BenchmarkNext(b *testing.B) {
	w, now := loadedWheel(100_000)
	for now >= w.Next() {
		w.Expire(now)
	}
	due := 0
	for b.Loop() {
		if now >= w.Next() {
			due++
		}
	}
	if due > 0 {
		b.Errorf("Next reported work %d times, want 0", due)
	}
}

// BenchmarkLeap advances a wheel with one timer by an hour.
func BenchmarkLeap(b *testing.B) {
	w, now := NewWheel(1), Instant(1)
	for b.Loop() {
		w.Add(now.Add(5*time.Second), 1)
		now = now.Add(time.Hour)
		w.Expire(now)
	}
}
