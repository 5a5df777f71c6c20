package shard

import (
	"cmp"
	"math"

	"ticketing.example/lease"
)

// A crash loses the owner of a hold. One that comes back is stored with one of these instead.
const (
	lostOwner uint64 = math.MaxUint64 - 1 + iota
	// lostLimit: the hold counts as exclusive, but may be one of several shares. So another token
	// does not prove that it has ended, and it does not rule out other holders.
	lostLimit
)

// freedHold has the first key too, because a client can claim any of its own keys with another's token.
type freedHold struct {
	token uint64
	key   string
}

// Pause makes the shard grant no key before until. It is for the time after a crash:
// clients may hold locks that the server has forgotten. So each key that is free here
// counts as held by an unknown client until then: attempts with a wait queue for it. A client
// with a token below oldTokenBound is taken for the holder when it extends its lease. oldTokenBound is not the token of any client.
func (s *Shard) Pause(until lease.Instant, oldTokenBound uint64) {
	s.pausedUntil, s.oldTokenBound, s.freed = until, oldTokenBound, map[freedHold]bool{}
	s.entries.Live(0, math.MaxInt, func(i uint32) {
		if e := s.entries.At(i); e.kind == sharedKey {
			s.setDeadline(i, e, until)
		}
	})
}

// Resume ends a pause early, and grants the keys that are waited for.
func (s *Shard) Resume(now lease.Instant) {
	s.pausedUntil = now
	s.entries.Live(0, math.MaxInt, func(i uint32) {
		if e := s.entries.At(i); e.kind == unknownHolder || e.kind == sharedKey {
			s.expire(now, i, e)
		}
	})
}

// ResumeKey gives a key that only the pause keeps locked to its first waiter. Without one, it stays locked.
func (s *Shard) ResumeKey(now lease.Instant, key []byte, hash uint64) {
	if _, _, i, e := s.find(fragmentOf(hash), key); i != 0 && e.kind == unknownHolder && s.readExtra(e).waiters != 0 {
		s.expire(now, i, e)
	}
}

// Free releases a hold for an operator. In a pause its keys stay locked, because they may have
// unknown holders, unless this hold rules those out.
func (s *Shard) Free(now lease.Instant, key []byte, hash uint64, set []byte, token uint64) bool {
	s.catchUp(now)
	_, _, i, e := s.findHold(now, key, hash, set, token)
	sole := i != 0 && set == nil && e.kind == exclusive && e.flags&restored == 0 && s.entries.holders.At(i).owner != lostLimit
	if !s.ReleaseSet(now, key, hash, set, token, ByOperator) {
		return false
	}
	if now < s.pausedUntil {
		s.freed[freedHold{token, string(key)}] = true
	}
	if sole {
		s.ResumeKey(now, key, hash)
	}
	return true
}

// makeUnknown locks a vacant key until the pause is over, under a token that no client has
// and that an operator can free it with. An exclusive hold that has just ended does not come
// back, because an extension of it may be an old copy.
func (s *Shard) makeUnknown(i uint32, e *entry) {
	s.counters.Loaded++
	if e.flags = 0; e.token != 0 {
		e.flags = adoptionBarred
	}
	e.kind, e.token = unknownHolder, cmp.Or(s.oldTokenBound, math.MaxInt64)
	s.setDeadline(i, e, s.pausedUntil)
}

// deferForQuota is for a paused key that is to go to its waiters. If its quota has no room, the key stays
// locked until there is some, and the result is true.
func (s *Shard) deferForQuota(now lease.Instant, i uint32, e *entry) bool {
	if s.claimQuota(e) {
		return false
	}
	e.flags |= adoptionBarred
	s.setDeadline(i, e, lease.Never)
	s.waitForQuota(now, i, e)
	for j := s.readExtra(e).head; j != 0; {
		w := s.waiters.At(j)
		next := w.next
		if s.hasReserved(w.part) {
			s.endWait(j, w, e, BusyQuota, 0)
		}
		j = next
	}
	s.maybeForget(i, e)
	return true
}

// hasReserved reports whether a part, which may be 0, is of a set that has keys already. Such a set must not
// wait for a place in a quota: waiting sets could have all of them, and then none would return.
func (s *Shard) hasReserved(part uint32) bool {
	if part == 0 {
		return false
	}
	p := *s.parts.at(part)
	return p != &p.set.parts[0]
}

// maybeForget forgets a paused key that nobody has held or waits for, so that the quota of waiters
// bounds such keys. The key stays paused, as all are that have no entry.
func (s *Shard) maybeForget(i uint32, e *entry) {
	if e.isUnclaimed() && s.quotas != nil && s.readExtra(e).waiters == 0 {
		s.counters.Unknown++
		s.forget(i, e)
	}
}

// timeoutOutcome tells a wait that timed out behind a holder from one that only the pause or a quota blocked.
func (s *Shard) timeoutOutcome(at lease.Instant, e *entry, limit uint16, mix bool) Outcome {
	if e.lacksPermit() {
		return BusyQuota
	}
	if at < s.pausedUntil && (e.kind == unknownHolder || e.kind == vacant || s.isBelowLimit(e, limit, mix)) {
		return Unavailable
	}
	return TimedOut
}

// mayAdopt is false in a cluster, whose log takes no grant with an old token.
func (s *Shard) mayAdopt(now lease.Instant, x *Extension) bool {
	return s.journal == nil && now < s.pausedUntil && 0 < x.Token && x.Token < s.oldTokenBound && (x.Limit != 0 || x.Level2) && !s.freed[freedHold{x.Token, string(x.Key)}]
}

// adopt makes a token of before the crash a holder of its key, and returns its entry with Granted, or the refusal.
// Of exclusive holders the greatest token wins. Shared ones come back up to their limit. To
// refuse one is safe, because the pause covers the lease that it has.
func (s *Shard) adopt(now lease.Instant, x *Extension) (uint32, *entry, Outcome) {
	_, _, i, e := s.lookup(now, fragmentOf(x.Hash), x.Key)
	switch {
	case i != 0 && s.isBelowLimit(e, x.Limit, true):
		if o := s.takeAdoptionPermit(now, x.Key); o != Granted {
			return 0, nil, o
		}
		s.ensureExtra(e).extraPermits++
	case i != 0 && e.kind == exclusive && e.token < x.Token && s.setOf(e) == nil && s.entries.holders.At(i).owner != lostLimit:
		s.counters.Unknown++
		s.unstore(e)
		s.clients.release(s.entries.holders.At(i).client)
	default:
		var o Outcome
		if i, e, o = s.claimUnknown(now, x.Key, x.Hash); o != Granted {
			return 0, nil, o
		}
	}
	i, e = s.holdAdopted(now, &x.Attempt, i, e, x.Token)
	return i, e, Granted
}

func (s *Shard) holdAdopted(now lease.Instant, a *Attempt, i uint32, e *entry, token uint64) (uint32, *entry) {
	s.counters.Loaded++
	i, e = s.hold(now, a, i, e, token)
	e.deadline = s.pausedUntil
	s.entries.holders.At(i).owner = lostOwner
	if a.Limit == 0 && a.Set == nil {
		s.entries.holders.At(i).owner = lostLimit
	}
	return i, e
}

// claimUnknown returns the entry of a key that only the pause locks, for a new holder, with Granted; or the refusal.
func (s *Shard) claimUnknown(now lease.Instant, key []byte, hash uint64) (uint32, *entry, Outcome) {
	t, pos, i, e := s.lookup(now, fragmentOf(hash), key)
	switch {
	case now >= s.pausedUntil || i != 0 && (e.kind != unknownHolder || e.flags&adoptionBarred != 0):
		return 0, nil, NotHeld
	case i != 0 && !s.claimQuota(e):
		return 0, nil, NotStored // as in takeAdoptionPermit
	case i != 0: // it has its place in the budget
		s.counters.Unknown++
		return i, e, Granted
	}
	o := s.takeAdoptionPermit(now, key)
	if o == Granted {
		i, e = s.add(now, t, pos, fragmentOf(hash), key)
	}
	return i, e, o
}

func (s *Shard) beginAdoption(now lease.Instant, x *Extension) {
	st := s.newSet(now, &x.Attempt)
	st.adoption = &Extension{Token: x.Token, Seconds: x.Seconds, Keep: x.Keep, Store: x.Store, Renew: x.Renew, Level2: x.Level2}
	s.linkSet(st)
	s.requestNextKey(now, st, mailAdopt)
}

// stopAdoption refuses a returning set that its client has released meanwhile.
func (s *Shard) stopAdoption(key []byte, hash, token uint64) {
	if _, _, i, e := s.find(fragmentOf(hash), key); i != 0 && e.kind == reserved {
		if p := *s.parts.at(s.readExtra(e).part); p == &p.set.parts[0] && p.set.adoption != nil && p.set.adoption.Token == token {
			s.refuseSet(p.set, NotHeld)
		}
	}
}

// adoptSet goes on after a key of a returning set was reserved.
func (s *Shard) adoptSet(now lease.Instant, st *set) {
	if st.requested < len(st.parts) {
		s.requestNextKey(now, st, mailAdopt)
		return
	}
	s.unlinkSet(st)
	st.state = holding
	i := st.parts[0].entry
	i, e := s.holdAdopted(now, &st.Attempt, i, s.entries.At(i), st.adoption.Token)
	s.extend(now, i, e, st.adoption)
	s.answerSet(st, Extended, 0)
}
