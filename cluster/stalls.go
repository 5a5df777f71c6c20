package cluster

import (
	"cmp"
	"slices"
	"time"
)

// stall is a write that took minStall or longer. While it is in flight, ended is when it was last seen.
type stall struct{ began, ended time.Time }

// stallHistory holds a disk's recent stalls, the oldest first. It is never modified.
type stallHistory []stall

// with adds a stall or prolongs the last one, and drops those that are older than stallWindow.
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

// stalledAtMost returns a node's stalled time, or the worst case if it does not tell.
func (h *hello) stalledAtMost() time.Duration {
	switch {
	case h.Stalled != nil:
		return *h.Stalled
	case !h.Stalls && h.Settings != nil && h.Settings.ClientTLS != "": // release 0.4.0, the first that would report a stall
		return 0
	}
	return stallWindow
}

// steadierDisk returns the candidate that a stalling leader should transfer leadership to, or nil if
// none has stalled clearly less. The margin keeps equal disks that stall at different times from
// passing leadership around, and a disk that has recovered keeps it whatever its past.
func steadierDisk(now time.Time, own stallHistory, ownSync time.Duration, candidates []*hello) (best *hello) {
	if !own.stallingAt(now) {
		return nil
	}
	for _, c := range candidates {
		if c.Stalled == nil && isFaster(ownSync, c.Sync) {
			continue // release 0.4.0 would hand it back
		}
		if c.Sync >= heartbeatInterval && c.Sync > slowWriteFactor*ownSync {
			continue // each of its writes would count as lag, so it would hand it back too
		}
		stalled := c.stalledAtMost()
		if 2*stalled+maxDiskLag <= own.total(now) && (best == nil || cmp.Or(cmp.Compare(stalled, best.stalledAtMost()), cmp.Compare(c.Sync, best.Sync)) < 0) {
			best = c
		}
	}
	return best
}
