package shard

import (
	"bytes"

	"ticketing.example/lease"
)

// Cancel withdraws the attempt with the keys, the owner and the client id of a: a waiter
// gets TimedOut, and a grant is released. It reports whether there was such an attempt.
func (s *Shard) Cancel(now lease.Instant, a *Attempt) bool {
	s.catchUp(now)
	_, _, g, key := s.lookup(now, fragmentOf(a.Hash), a.Key)
	if g == 0 {
		return false
	}
	matches := func(h *holder, st *set) bool {
		if st != nil {
			return st.Owner == a.Owner && st.Client.Is(a.Client) && bytes.Equal(st.Set, a.Set)
		}
		return h.owner == a.Owner && a.Set == nil && s.clients.get(h.client).Is(a.Client)
	}
	for i, e := range s.holdsOf(g, key) {
		switch st := s.setOf(e); {
		case e.kind == unknown || !matches(s.entries.holders.At(i), st):
		case e.kind == reserved:
			return s.refuseSet(st, TimedOut)
		default:
			s.endHold(now, i, e, ByCancel)
			s.vacate(now, i, e)
			return true
		}
	}
	for j := s.peek(key).head; j != 0; j = s.waiters.At(j).next {
		switch w := s.waiters.At(j); {
		case !matches(&w.holder, s.setOfPart(w.part)):
		case w.part != 0:
			return s.refuseSet(s.setOfPart(w.part), TimedOut)
		default:
			s.endWait(j, w, key, TimedOut, 0)
			s.promote(now, g, key)
			return true
		}
	}
	return false
}
