// Package histogram counts durations in power-of-two buckets, which makes recording cheap. Shards record wait
// and hold times with it, and cluster nodes their disk writes. Package server/admin exports them as metrics.
package histogram

import "math/bits"

// Buckets is how many buckets there are.
const Buckets = 33

// Durations counts durations. Bucket i counts those below 2^(16+i) ns that no earlier
// bucket counts (65.5 µs up to 39 hours); the last bucket counts the rest.
type Durations struct {
	Buckets  [Buckets]uint64
	SumNanos uint64 // may wrap around, so use only differences; Prometheus takes a wrap for a counter reset
}

// Bound returns the exclusive upper bound of bucket i in ns; the last bucket has none
// and gets 0.
func Bound(i int) uint64 {
	if i >= Buckets-1 {
		return 0
	}
	return 1 << (16 + i)
}

// Bucket returns the bucket of a duration, which is not negative.
func Bucket(nanos int64) int { return min(bits.Len64(uint64(nanos)>>16), Buckets-1) }

// Observe counts one duration; a negative one counts as 0.
func (d *Durations) Observe(nanos int64) {
	nanos = max(nanos, 0)
	d.Buckets[Bucket(nanos)]++
	d.SumNanos += uint64(nanos)
}

// Add merges other into d.
func (d *Durations) Add(other *Durations) {
	for i, n := range other.Buckets {
		d.Buckets[i] += n
	}
	d.SumNanos += other.SumNanos
}

// Count returns how many durations were counted.
func (d *Durations) Count() uint64 {
	var n uint64
	for _, b := range d.Buckets {
		n += b
	}
	return n
}
