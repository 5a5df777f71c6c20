// Package stranded notices clients that reach a follower, but not its leader. The event loops record each hello that
// they redirect, and the cluster tells the leader the result. The package reads no clock, takes no lock and allocates
// nothing.
//
// One redirect shows nothing, because most clients then reach the leader. A client is *stranded* if it comes back some
// seconds later. Only a hello identifies a client, so a TCP health check never counts. A client that gets the leader's
// address with the greeting may leave before its hello. So while one of the leader's links is cut, a follower withholds
// that address until the hello.
package stranded

import (
	"sync/atomic"
	"time"
)

const (
	// minAbsence is longer than a client needs to find a leader that it can reach, also through a load balancer.
	minAbsence = 2 * time.Second

	// maxAbsence is longer than a client tries to connect to a silent leader.
	maxAbsence = 15 * time.Second

	// countsFor is how long a stranded client is reported.
	countsFor = 5 * time.Second

	// minCut is longer than two nodes usually differ in noticing that a third has stopped or started.
	minCut = 1500 * time.Millisecond

	// slots bounds the clients that are remembered. Further ones are ignored, because one stranded client is enough.
	slots = 4096

	// A slot has the upper bits of a client's hash, and below them the time of its visit, which overflows after 500 years.
	timeMask = 1<<44 - 1
)

// Detector is safe for concurrent use; a race only loses a visit. A nil Detector notices nothing.
type Detector struct {
	start      time.Time
	visits     [slots]atomic.Uint64
	strandedAt atomic.Uint64
	cutSince   atomic.Uint64 // 0 unless a link of the leader is cut
}

// New returns a Detector for the time from now on.
func New(now time.Time) *Detector {
	return &Detector{start: now.Add(-2 * maxAbsence)} // so that a stored time of 0 is long ago
}

// SetCut records whether one of the links of this node's leader is cut.
func (d *Detector) SetCut(cut bool, now time.Time) {
	switch {
	case d == nil:
	case cut:
		d.cutSince.CompareAndSwap(0, d.millis(now))
	default:
		d.cutSince.Store(0)
	}
}

// NeedsRequests reports whether a new client must send a request before it is told the leader's address.
func (d *Detector) NeedsRequests(now time.Time) bool {
	if d == nil {
		return false
	}
	cutSince := d.cutSince.Load()
	return cutSince != 0 && d.since(cutSince, now) >= minCut
}

// Redirected records that a client was sent to the leader. The hash identifies it across its connections.
func (d *Detector) Redirected(hash uint64, now time.Time) {
	if d == nil {
		return
	}
	slot := &d.visits[hash%slots]
	last, client := slot.Load(), hash&^timeMask
	switch absence := d.since(last&timeMask, now); {
	case absence > maxAbsence:
		slot.Store(client | d.millis(now))
	case absence >= minAbsence && last&^timeMask == client:
		slot.Store(client | d.millis(now))
		d.strandedAt.Store(d.millis(now))
	}
}

// HasStranded reports whether a client has come back lately.
func (d *Detector) HasStranded(now time.Time) bool {
	return d != nil && d.since(d.strandedAt.Load(), now) <= countsFor
}

func (d *Detector) millis(t time.Time) uint64 { return uint64(t.Sub(d.start).Milliseconds()) }

func (d *Detector) since(millis uint64, now time.Time) time.Duration {
	return now.Sub(d.start) - time.Duration(millis)*time.Millisecond
}
