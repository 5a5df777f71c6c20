package cluster

import (
	"cmp"
	"slices"
	"time"
)

// stall is a disk write that took minStall or longer. While the write is in flight, ended is the time of the
// last check.
type stall struct{ began, ended time.Time }

// stallHistory holds a disk's recent stalls, oldest first. It is immutable. Nodes report its total in hellos, their
// periodic status messages (hello.go), so that a stalling leader can find a better successor (slowdisk.go).
type stallHistory []stall

// with returns a copy in which s is added or updated, without the stalls older than stallWindow.
func (h stallHistory) with(s stall) stallHistory {
	return append(slices.DeleteFunc(slices.Clone(h), func(old stall) bool {
		return old.began.Equal(s.began) || s.ended.Sub(old.ended) >= stallWindow
	}), s)
}

// total returns the stalled time within stallWindow.
func (h stallHistory) total(now time.Time) (sum time.Duration) {
	for _, s := range h {
		sum += max(0, min(now.Sub(s.began), stallWindow)-now.Sub(s.ended))
	}
	return sum
}

// stallingAt reports whether a stall is in flight or has just ended.
func (h stallHistory) stallingAt(now time.Time) bool {
	return len(h) > 0 && now.Sub(h[len(h)-1].ended) < 2*helloInterval
}

// stalledAtMost returns the stalled time that a node reports, or an upper bound for a version that does not
// report it.
func (h *hello) stalledAtMost() time.Duration {
	switch {
	case h.Stalled != nil:
		return *h.Stalled
	case !h.Stalls && h.Settings != nil && h.Settings.ClientTLS != "":
		// Version 0.4.0, the first to set ClientTLS, would set Stalls after a stall.
		return 0
	}
	return stallWindow
}

// steadierDisk returns the candidate that a stalling leader should transfer leadership to, or nil if none has
// stalled clearly less. ownSync and hello.Sync are median durations of a disk write. A leader whose disk has
// recovered stays, whatever its history.
func steadierDisk(now time.Time, own stallHistory, ownSync time.Duration, candidates []*hello) (best *hello) {
	if !own.stallingAt(now) {
		return nil
	}
	for _, c := range candidates {
		if c.Stalled == nil && isFaster(ownSync, c.Sync) {
			continue // version 0.4.0 would transfer leadership back to the faster disk
		}
		if c.Sync >= heartbeatInterval && c.Sync > slowWriteFactor*ownSync {
			continue // each of its writes would lag (heartbeater.go), so it would also transfer leadership back
		}
		stalled := c.stalledAtMost()
		// The margin keeps equal disks that stall at different times from passing leadership around.
		if 2*stalled+maxDiskLag <= own.total(now) && (best == nil || cmp.Or(cmp.Compare(stalled, best.stalledAtMost()), cmp.Compare(c.Sync, best.Sync)) < 0) {
			best = c
		}
	}
	return best
}
