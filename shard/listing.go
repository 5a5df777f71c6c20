package shard

import (
	"math"
	"time"

	"ticketing.example/lease"
	"ticketing.example/shard/holdlist"
)

// A single node lists its holds in memory that outlives its process, so that the start after a crash can restore them
// instead of pausing (pause.go). A hold is listed by the command that grants or extends it, and so before its answer can
// leave. The list is marked as complete only while it has every hold that a client may rely on: none has lacked room,
// and no pause hides unknown holders.

// clockInterval is how often a shard with keys writes its clock into the list. A restored lease expires that much late,
// beyond the downtime.
const clockInterval = 100 * time.Millisecond

// listing is what a shard knows of its list.
type listing struct {
	*holdlist.List     // nil if there is none
	missingCells   int // what the holds need that have found no room
}

// SetList gives the shard a new list, or none. The shard no longer touches its former list, which nobody may trust then.
// Advance adds the holds that the shard has already. MaybeMarkComplete must follow the holds that it restores.
func (s *Shard) SetList(list *holdlist.List) {
	s.listing = listing{List: list}
	if list == nil {
		return
	}
	s.forEachHold(func(i uint32, e *entry) {
		*s.entries.listed.At(i) = 0
		s.listing.missingCells += s.cellsOf(i, e)
	})
}

// ListShortage returns why a hold has no room in the list, or nil.
func (s *Shard) ListShortage() error {
	if s.listing.missingCells == 0 {
		return nil
	}
	return s.listing.Shortage()
}

// MaybeMarkComplete marks the list as complete if it is. The shard's owner must call it after the start and after a
// pause, because an empty shard has no timer.
func (s *Shard) MaybeMarkComplete(now lease.Instant) {
	if s.listing.List != nil {
		s.listing.SetComplete(s.listing.missingCells == 0 && now >= s.pausedUntil)
	}
}

// describe fills in h from the hold e. It does without termsOf, whose result would be built and then copied.
func (s *Shard) describe(h *holdlist.Hold, i uint32, e *entry) {
	h.Token = e.token
	h.Granted = e.granted
	h.Deadline = e.deadline
	h.Terms.Kept = e.flags&kept != 0
	h.Keys = s.keys.keyOf(e)
	if e.extra != 0 {
		h.Keys = s.keysOf(e)
		h.Terms.Limit = s.readExtra(e).limit
	}
	if s.clients.len() != 0 {
		if by := s.entries.holders.At(i); by.client != 0 {
			h.Terms.Client = s.clients.get(by.client)
			h.Terms.Owner = by.owner
		}
	}
}

// list adds a hold whose lease has begun.
func (s *Shard) list(now lease.Instant, i uint32, e *entry) {
	if s.listing.List == nil {
		return
	}
	var h holdlist.Hold
	s.describe(&h, i, e)
	s.listing.SetClock(now)
	ref := s.listing.Add(&h)
	*s.entries.listed.At(i) = ref
	if ref == 0 {
		s.listing.missingCells += h.Cells()
		s.listing.SetComplete(false)
	}
}

// relist records the new expiry of a hold.
func (s *Shard) relist(now lease.Instant, i uint32, e *entry) {
	if s.listing.List == nil {
		return
	}
	if ref := *s.entries.listed.At(i); ref != 0 {
		s.listing.SetClock(now)
		s.listing.SetExpiry(ref, e.deadline, e.flags&kept != 0)
	}
}

// unlist removes a hold that ends. The hold must still have its client and its set.
func (s *Shard) unlist(i uint32, e *entry) {
	if s.listing.List == nil {
		return
	}
	if ref := *s.entries.listed.At(i); ref != 0 {
		s.listing.Remove(ref)
	} else {
		s.listing.missingCells -= s.cellsOf(i, e)
	}
}

func (s *Shard) cellsOf(i uint32, e *entry) int {
	var h holdlist.Hold
	s.describe(&h, i, e)
	return h.Cells()
}

func (s *Shard) forEachHold(f func(i uint32, e *entry)) {
	s.entries.Live(0, math.MaxInt, func(i uint32) {
		if e := s.entries.At(i); e.isHold() {
			f(i, e)
		}
	})
}

// due returns when updateList next has work.
func (l *listing) due() lease.Instant {
	if l.List == nil {
		return lease.Never
	}
	return l.Clock().Add(clockInterval)
}

// updateList writes the clock, and adds the holds that have found no room once all of them fit. So it never scans many more
// holds than the list has room for.
func (s *Shard) updateList(now lease.Instant) {
	l := &s.listing
	if l.List == nil {
		return
	}
	l.SetClock(now)
	if l.missingCells > 0 && l.MakeRoom(l.missingCells) {
		l.missingCells = 0
		s.forEachHold(func(i uint32, e *entry) {
			if *s.entries.listed.At(i) == 0 {
				s.list(now, i, e)
			}
		})
	}
	s.MaybeMarkComplete(now)
}
