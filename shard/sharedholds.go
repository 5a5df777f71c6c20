package shard

import (
	"iter"

	"ticketing.example/lease"
)

// A semaphore and a read lock are both a key with a limit on its holders. The key's entry, of kind sharedKey, has
// the queue; this file calls it group, and its index g. Each holder has an entry of its own, of kind sharedHold,
// so leases, extensions and records work as for an exclusive hold. The holds are linked to the key's entry in a
// ring, and are in the hash table under a fragment (32-bit hash) of key and token.

// hasRoom reports whether a key can take one more holder with that limit; mix lets it join holders with other
// limits. While grants pause after a crash, a shared key has no room, because it may have unknown holders.
func (s *Shard) hasRoom(now lease.Instant, e *entry, limit uint16, mix bool) bool {
	if e.kind == vacant {
		return true
	}
	return now >= s.pausedUntil && s.isBelowLimit(e, limit, mix && !s.journal.forbidsMixing())
}

// takeHolderPermit takes a permit of Budgets.Keys for one more holder, since each counts as an active key. The
// first uses the key's own permit, and a later one may reuse that of a holder that has just left; promote returns
// unused permits.
func (s *Shard) takeHolderPermit(now lease.Instant, e *entry) Outcome {
	if x := s.ensureExtra(e); x.holders > x.extraPermits {
		refusal := s.takeKeyPermit(now, s.keys.keyOf(e))
		if refusal != notRefused {
			return refusal
		}
		x.extraPermits++
	}
	return Granted
}

func sharedHoldFragment(group *entry, token uint64) uint32 { return group.fragment ^ fragmentOf(token) }

// findSharedHold is like find, for the hold that token has on the shared key g.
func (s *Shard) findSharedHold(g uint32, group *entry, token uint64) (t *table, pos, i uint32, e *entry) {
	fragment := sharedHoldFragment(group, token)
	t = s.index.tableOf(fragment)
	for pos = t.home(fragment); t.at(pos) != 0; pos = t.next(pos) {
		if slot := t.at(pos); uint32(slot>>32) == fragment {
			e = s.entries.At(uint32(slot))
			if e.kind == sharedHold && e.token == token && s.readExtra(e).group == g {
				return t, pos, uint32(slot), e
			}
		}
	}
	return t, pos, 0, nil
}

// addSharedHold adds a holder to a key that is shared or vacant.
func (s *Shard) addSharedHold(now lease.Instant, g uint32, group *entry, limit uint16, token uint64) (uint32, *entry) {
	gx := s.ensureExtra(group)
	if group.kind != sharedKey {
		group.kind = sharedKey
		group.token = 0
		group.flags = 0
		group.deadline = lease.Never
		gx.next, gx.prev = g, g
		if now < s.pausedUntil {
			s.setDeadline(g, group, s.pausedUntil) // the waiters are served when the pause ends
		}
	}
	t, pos, _, _ := s.findSharedHold(g, group, token)
	i, e := s.add(now, t, pos, sharedHoldFragment(group, token), s.keys.keyOf(group))
	e.kind = sharedHold
	x := s.ensureExtra(e)
	x.group = g
	x.next = g
	x.prev = gx.prev
	x.limit = limit
	s.ensureExtra(s.entries.At(x.prev)).next = i
	gx.prev = i
	s.countHolder(gx, limit)
	s.sharedHolds++
	return i, e
}

// removeSharedHold removes a shared hold that has ended, and offers the key to its waiters.
func (s *Shard) removeSharedHold(now lease.Instant, i uint32, e *entry) {
	x := *s.readExtra(e)
	s.ensureExtra(s.entries.At(x.prev)).next = x.next
	s.ensureExtra(s.entries.At(x.next)).prev = x.prev
	t, pos := s.index.locate(e.fragment, i)
	s.remove(t, pos, i, e)
	s.sharedHolds--
	group := s.entries.At(x.group)
	s.uncountHolder(s.ensureExtra(group), x.limit)
	if s.readExtra(group).holders == 0 {
		s.vacate(now, x.group, group)
	} else {
		s.promote(now, x.group, group)
	}
}

// holdsOf yields the holds of a shared key, oldest first. For any other entry it yields the entry itself.
func (s *Shard) holdsOf(g uint32, e *entry) iter.Seq2[uint32, *entry] {
	return func(yield func(uint32, *entry) bool) {
		if e.kind != sharedKey {
			yield(g, e)
			return
		}
		for i := s.readExtra(e).next; i != g && yield(i, s.entries.At(i)); {
			i = s.readExtra(s.entries.At(i)).next
		}
	}
}

// keyEntry returns the entry that has the queue of a hold.
func (s *Shard) keyEntry(e *entry) *entry {
	if e.kind == sharedHold {
		return s.entries.At(s.readExtra(e).group)
	}
	return e
}
