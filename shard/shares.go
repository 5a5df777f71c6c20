package shard

import (
	"iter"

	"ticketing.example/lease"
)

// A semaphore and a read lock are both a shared key with a limit. Each holder is an entry of
// its own, a share, so leases, extensions and records work as for an exclusive hold.

// hasRoom reports whether a key can take one more holder with that limit. During a pause a
// shared key has none, because it may have holders that are not known.
func (s *Shard) hasRoom(now lease.Instant, e *entry, limit uint16, mix bool) bool {
	return e.kind == vacant || now >= s.pausedUntil && s.isBelowLimit(e, limit, mix && !s.journal.barsMixing())
}

// chargeShare takes a place among the active keys for one more holder, unless a holder
// that has just left has one to pass on. promote gives back what is not needed.
func (s *Shard) chargeShare(now lease.Instant, e *entry) Outcome {
	if x := s.extraOf(e); x.holders > x.surcharge {
		if o := s.takeKey(now, s.keys.keyOf(e)); o != Granted {
			return o
		}
		x.surcharge++
	}
	return Granted
}

func shareFragment(group *entry, token uint64) uint32 { return group.fragment ^ fragmentOf(token) }

// findShare is find for the share that a token has of the shared key g.
func (s *Shard) findShare(g uint32, group *entry, token uint64) (t *table, pos, i uint32, e *entry) {
	fragment := shareFragment(group, token)
	t = s.index.tableOf(fragment)
	for pos = t.home(fragment); t.at(pos) != 0; pos = t.next(pos) {
		if slot := t.at(pos); uint32(slot>>32) == fragment {
			if e = s.entries.At(uint32(slot)); e.kind == share && e.token == token && s.peek(e).group == g {
				return t, pos, uint32(slot), e
			}
		}
	}
	return t, pos, 0, nil
}

// addShare adds a share to a key that is shared or vacant.
func (s *Shard) addShare(now lease.Instant, g uint32, group *entry, limit uint16, token uint64) (uint32, *entry) {
	gx := s.extraOf(group)
	if group.kind != shared {
		group.kind, group.token, group.flags, group.deadline = shared, 0, 0, lease.Never
		gx.next, gx.prev = g, g
		if now < s.pausedUntil {
			s.setDeadline(g, group, s.pausedUntil)
		}
	}
	t, pos, _, _ := s.findShare(g, group, token)
	i, e := s.add(now, t, pos, shareFragment(group, token), s.keys.keyOf(group))
	e.kind = share
	x := s.extraOf(e)
	x.group, x.next, x.prev, x.limit = g, g, gx.prev, limit
	s.extraOf(s.entries.At(x.prev)).next, gx.prev = i, i
	s.countHolder(gx, limit)
	s.shares++
	return i, e
}

// removeShare forgets a share whose hold has ended, and passes its place on.
func (s *Shard) removeShare(now lease.Instant, i uint32, e *entry) {
	x := *s.peek(e)
	s.extraOf(s.entries.At(x.prev)).next = x.next
	s.extraOf(s.entries.At(x.next)).prev = x.prev
	t, pos := s.index.locate(e.fragment, i)
	s.remove(t, pos, i, e)
	s.shares--
	group := s.entries.At(x.group)
	if s.uncountHolder(s.extraOf(group), x.limit); s.peek(group).holders == 0 {
		s.vacate(now, x.group, group)
	} else {
		s.promote(now, x.group, group)
	}
}

// holdsOf yields the shares of a shared key, oldest first, and any other entry itself.
func (s *Shard) holdsOf(g uint32, e *entry) iter.Seq2[uint32, *entry] {
	return func(yield func(uint32, *entry) bool) {
		if e.kind != shared {
			yield(g, e)
			return
		}
		for i := s.peek(e).next; i != g && yield(i, s.entries.At(i)); {
			i = s.peek(s.entries.At(i)).next
		}
	}
}

// keyEntry returns the entry that has the queue of a hold.
func (s *Shard) keyEntry(e *entry) *entry {
	if e.kind == share {
		return s.entries.At(s.peek(e).group)
	}
	return e
}
