package shard

import "ticketing.example/lease"

// Acquire carries out §3. It returns the outcome of the attempt, and the token if it
// was granted. If it was parked, an event of a later command has its outcome. A key set
// is always Pending.
//
// Limits are checked in this order: for a new key or share, the admission of keys, then the
// tokens; for a held key, the limit of its queue, then the admission of waiters.
// A refused attempt changes nothing.
func (s *Shard) Acquire(now lease.Instant, a *Attempt) (Outcome, uint64) {
	s.catchUp(now)
	if a.Set != nil {
		s.beginSet(now, a)
		return Pending, 0
	}
	o, token := s.admit(now, a, 0)
	if o != Granted {
		return s.count(o, a.Client != ""), 0
	}
	s.counters.Granted++
	s.counters.WaitNanos.Observe(0)
	return Granted, token
}

// admit grants, parks or refuses an attempt on one key. With a part it reserves the key for a set.
func (s *Shard) admit(now lease.Instant, a *Attempt, part uint32) (Outcome, uint64) {
	fragment := fragmentOf(a.Hash)
	t, pos, i, e := s.find(fragment, a.Key)
	if i != 0 && now >= e.deadline {
		t, pos, i, e = s.lookup(now, fragment, a.Key)
	}
	if i == 0 {
		paused := now < s.pausedUntil
		switch {
		case !paused:
			if o := s.takeKeyPermit(now, a.Key); o != Granted {
				return o, 0
			}
		case a.wait() <= 0:
			return Unavailable, 0
		case !s.budgets.Waiters.Open(now):
			return BusyWaiters, 0
		case !s.budgets.Keys.Take(now):
			return BusyKeys, 0
		}
		if i, e = s.add(now, t, pos, fragment, a.Key); paused {
			s.makeUnknown(i, e)
			e.flags |= unclaimed
		}
	}
	if e.lacksPermit() && s.hasReserved(part) {
		return BusyQuota, 0
	}
	if e.kind != vacant && (!s.isFirst(now, a, e) || !s.hasRoom(now, e, a.Limit, a.MixLimits)) {
		o := s.park(now, a, part, i, e)
		s.maybeForget(i, e)
		return o, 0
	}
	o, token := s.grant(now, a, part, i, e, 0)
	if o != Granted {
		s.promote(now, i, e) // gives back what was taken
	}
	return o, token
}

// lookup is find, after the key's state has expired if that was due.
func (s *Shard) lookup(now lease.Instant, fragment uint32, key []byte) (t *table, pos, i uint32, e *entry) {
	if t, pos, i, e = s.find(fragment, key); i != 0 && now >= e.deadline {
		s.expire(now, i, e)
		return s.find(fragment, key)
	}
	return t, pos, i, e
}

// grant makes an attempt a holder of a key that has room for it. since is when it was parked, or 0.
func (s *Shard) grant(now lease.Instant, a *Attempt, part, i uint32, e *entry, since lease.Instant) (Outcome, uint64) {
	if part != 0 {
		s.reserve(part, i, e)
		return Granted, 0
	}
	if a.Limit > 1 && s.journal.forbidsExtended() {
		return Unsupported, 0
	}
	if e.kind == sharedKey {
		if o := s.takeHolderPermit(now, e); o != Granted {
			return o, 0
		}
	}
	token, ok := s.budgets.Tokens.Next()
	if !ok { // fail closed (§5)
		return BusyTokens, 0
	}
	i, e = s.hold(now, a, i, e, token)
	if a.Client != "" {
		s.allowCancel(i, e)
	}
	if since != 0 {
		s.ensureExtra(e).waited = now.Sub(since)
	}
	s.longestLease = max(s.longestLease, a.LeaseSeconds)
	switch {
	case s.journal != nil:
		s.recordGrant(i, e)
	case e.kind == exclusive && s.readExtra(e).part == 0: // promote watches it, if others wait
		e.deadline = now.Add(lease.Seconds(a.LeaseSeconds))
	default:
		s.setDeadline(i, e, now.Add(lease.Seconds(a.LeaseSeconds)))
	}
	return Granted, token
}

// hold makes a token a holder of the key of e, with a lease that has not started. It returns
// the entry of the hold: e, or a new share.
func (s *Shard) hold(now lease.Instant, a *Attempt, i uint32, e *entry, token uint64) (uint32, *entry) {
	if a.Limit > 1 {
		i, e = s.addSharedHold(now, i, e, a.Limit, token)
	} else {
		e.kind = exclusive
	}
	e.token, e.granted, e.deadline, e.flags, e.leaseSeconds = token, now, lease.Never, 0, a.LeaseSeconds
	*s.entries.holders.At(i) = holder{a.Owner, a.Connection, s.clients.retain(a.Client)}
	return i, e
}
