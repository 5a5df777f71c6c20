package shard

import "ticketing.example/lease"

// A holder of a semaphore may ask for a slot: a number below its limit that no other such holder has (E13). The slot is
// the token modulo the limit, so whatever stores or replicates a hold has its slot too. Neither records who has
// asked for one, so every holder blocks the remainder of its token.

// maxSlots is the largest limit of an attempt with WantsSlot. It bounds the scan of the holders, and the tokens that a
// grant skips.
const maxSlots = 1024

func (s *Shard) slotOf(h *entry) uint64 { return h.token % uint64(s.readExtra(h).limit) }

// nextSlotToken issues a token whose remainder no holder of the shared key has. One is free, because the holders are
// fewer than limit.
func (s *Shard) nextSlotToken(limit uint16, pi uint32, parent *entry) (uint64, bool) {
	var taken [maxSlots]bool
	for _, h := range s.holdsOf(pi, parent) {
		if slot := s.slotOf(h); slot < maxSlots {
			taken[slot] = true
		}
	}
	for {
		token, ok := s.budgets.Tokens.Next()
		if !ok || !taken[token%uint64(limit)] {
			return token, ok
		}
	}
}

// statesOtherSlots reports whether x claims a slot that the hold e does not have: one of another pool size, or any for a
// plain holder.
func (s *Shard) statesOtherSlots(e *entry, x *Extension) bool {
	if !x.WantsSlot {
		return false
	}
	return s.readExtra(e).lacksSlot || x.Limit != max(s.readExtra(e).limit, 1)
}

// clearSlot prepares the adoption of x, and reports false if a later token has its slot. An earlier hold with that
// remainder is displaced: it was over when x was granted.
func (s *Shard) clearSlot(now lease.Instant, x *Extension) bool {
	_, _, pi, parent := s.lookup(now, fragmentOf(x.Hash), x.Key)
	if pi == 0 || parent.kind != sharedKey {
		return true
	}
	var earlier []uint32
	for i, h := range s.holdsOf(pi, parent) {
		switch {
		case s.slotOf(h) != x.Token%uint64(x.Limit):
		case h.token < x.Token:
			earlier = append(earlier, i)
		case !s.readExtra(h).lacksSlot:
			return false
		}
	}
	for _, i := range earlier {
		h := s.entries.At(i)
		s.endHold(now, i, h, ByExpiry)
		s.vacate(now, i, h)
	}
	return true
}
