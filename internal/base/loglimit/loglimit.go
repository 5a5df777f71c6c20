// Package loglimit limits how often a recurring event is logged, and counts the events that get no line.
package loglimit

import (
	"sync/atomic"
	"time"
)

// Limit is the limit for one kind of event. Its zero value is ready. It is safe for concurrent use, and has no lock.
type Limit struct {
	next    atomic.Int64  // the time from which the next line may be written
	skipped atomic.Uint64 // events suppressed since the last line
}

var started = time.Now()

// Allow reports whether an event gets a line, and how many events the line is for. After a line, none is allowed
// for the interval.
func (l *Limit) Allow(interval time.Duration) (times uint64, ok bool) {
	return l.AllowAt(int64(time.Since(started)), interval)
}

// AllowAt is Allow for a caller with a monotonic clock of its own, in nanoseconds from 0. A Limit needs one clock.
func (l *Limit) AllowAt(now int64, interval time.Duration) (times uint64, ok bool) {
	next := l.next.Load()
	if now < next || !l.next.CompareAndSwap(next, now+int64(interval)) {
		l.skipped.Add(1)
		return 0, false
	}
	return l.skipped.Swap(0) + 1, true
}
