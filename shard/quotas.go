package shard

import (
	"math"

	"ticketing.example/internal/quota"
	"ticketing.example/lease"
)

// Whatever takes a place in Budgets.Keys or Budgets.Waiters also takes one in the quota of its
// key. The quota comes first, so that a prefix at its limit cannot close an admission for all.
// The exception is a key that only has waiters in the pause after a crash. It takes its place in the quota
// with its first holder (claim), so that it keeps no returning hold out.

// SetQuotas moves the shard's keys and waiters to another table, which may be nil. All of them
// are admitted. It looks at each entry, unless the table is the same.
func (s *Shard) SetQuotas(t *quota.Table) {
	if t != s.quotas {
		s.quotas, s.lastQuota = t, nil
		s.countInQuotas(1)
		for i := range s.quotaQueues {
			s.quotaQueues[i].quota, s.retryAt = nil, immediately
		}
	}
}

// countInQuotas adds all that the shard has to its quotas, or with -1 takes it out.
func (s *Shard) countInQuotas(sign int) {
	if s.quotas == nil {
		return
	}
	s.entries.Live(0, math.MaxInt, func(i uint32) {
		if e := s.entries.At(i); e.kind != vacant && e.kind != sharedHold {
			if q, x := s.quotaOf(e), s.readExtra(e); q != nil {
				if !e.isUnclaimed() {
					q.Holds.Add(sign * (1 + int(x.extraPermits)))
				}
				q.Waiters.Add(sign * int(x.waiters))
			}
		}
	})
}

func (s *Shard) quotaOf(e *entry) *quota.Quota {
	if s.quotas == nil {
		return nil
	}
	return s.findQuota(s.keys.keyOf(e))
}

func (s *Shard) findQuota(key []byte) *quota.Quota {
	if s.lastQuota == nil || !s.lastQuota.Pattern.Matches(key) {
		s.lastQuota = s.quotas.Find(key)
	}
	return s.lastQuota
}

// takeKeyPermit takes the place of an active key, and returns Granted or the refusal.
func (s *Shard) takeKeyPermit(now lease.Instant, key []byte) Outcome {
	var q *quota.Quota
	if s.quotas != nil {
		q = s.findQuota(key)
	}
	switch {
	case q != nil && !q.Holds.Take():
		return BusyQuota
	case s.budgets.Keys.Take(now):
		return Granted
	case q != nil:
		q.Holds.Add(-1)
	}
	return BusyKeys
}

// takeAdoptionPermit takes the place of an unstored hold that comes back after a crash, and returns
// Granted or the refusal. It ignores the admission of keys, which waiters may have closed.
func (s *Shard) takeAdoptionPermit(now lease.Instant, key []byte) Outcome {
	if s.budgets.Keys.Used() >= 2*s.budgets.Keys.Limit() {
		return NotHeld
	}
	if q := s.quotas.Find(key); q != nil && !q.Holds.Take() {
		return NotStored // the token may well hold the key, so its client should try again
	}
	s.budgets.Keys.TakeAnyway(now)
	return Granted
}

// claimQuota gives a paused key its place in the quota, unless it has one. It is false if there is no room.
func (s *Shard) claimQuota(e *entry) bool {
	if e.isUnclaimed() {
		if q := s.quotaOf(e); q != nil && !q.Holds.Take() {
			return false
		}
		e.flags &^= unclaimed
	}
	return true
}

// releaseKeyPermits gives places back, while the entry still has its key.
func (s *Shard) releaseKeyPermits(e *entry, n int) {
	s.budgets.Keys.Give(n)
	if s.quotas != nil && !e.isUnclaimed() {
		s.releaseQuotaHolds(e, n)
	}
}

// releaseQuotaHolds needs quotas.
func (s *Shard) releaseQuotaHolds(e *entry, n int) {
	if q := s.findQuota(s.keys.keyOf(e)); q != nil {
		if q.Holds.Add(-n); len(s.quotaQueues) != 0 && s.quotaQueueOf(q) >= 0 {
			s.retryAt = immediately
		}
	}
}

// takeWaiterPermit takes the place of a waiter, and returns Parked or the refusal.
func (s *Shard) takeWaiterPermit(now lease.Instant, e *entry) Outcome {
	q := s.quotaOf(e)
	switch {
	case q != nil && !q.Waiters.Take():
		return BusyQuota
	case s.budgets.Waiters.Take(now):
		return Parked
	case q != nil:
		q.Waiters.Add(-1)
	}
	return BusyWaiters
}

func (s *Shard) releaseWaiterPermit(e *entry) {
	s.budgets.Waiters.Give(1)
	if q := s.quotaOf(e); q != nil {
		q.Waiters.Add(-1)
	}
}
