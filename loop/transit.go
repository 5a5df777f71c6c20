package loop

import (
	"time"

	"ticketing.example/lease"
)

// transitEstimator estimates how long the attempts (acquires) of one connection were in transit. It compares each with
// a reference, the least delayed recent attempt.
type transitEstimator struct {
	refArrival lease.Instant // when the reference arrived; 0 if there is none
	refClock   uint32        // the client's clock in that attempt, in milliseconds
}

// clockSampleTTL is how long a reading of a client's clock is used. Clocks drift by less than a millisecond in
// that time.
const clockSampleTTL = 10 * time.Second

// delayMillis estimates how long an attempt has spent in socket buffers, from the client's clock reading sent.
// A stale reference or an out-of-range delay makes this attempt the new reference. A repeated attempt is credited
// with the delay, so that it keeps its queue position (E10.3).
func (t *transitEstimator) delayMillis(now lease.Instant, sent uint32) uint32 {
	passed := now.Sub(t.refArrival)
	delay := passed.Milliseconds() - int64(int32(sent-t.refClock))
	stale := t.refArrival == 0 || passed > clockSampleTTL
	outOfRange := delay < 0 || delay > clockSampleTTL.Milliseconds()
	if stale || outOfRange {
		t.refArrival = now
		t.refClock = sent
		delay = 0
	}
	return uint32(delay)
}
