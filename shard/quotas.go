package shard

import (
	"math"

	"ticketing.example/internal/config/quota"
	"ticketing.example/lease"
)

// A quota limits the holds and the waiters of all keys with one prefix. Each active key or waiter needs two
// permits: one of its quota, and one of the server-wide Budgets.Keys or Budgets.Waiters. The quota is checked
// first, so that a prefix at its limit cannot use up the server-wide budget.
//
// The exception is an unclaimed key, one that has had only waiters in the pause after a crash (pause.go). It
// takes its quota permit with its first holder (claimQuota), so that waiters cannot keep pre-crash holders
// out.

// SetQuotas switches to the table t, which may be nil. Existing keys and waiters are counted in it, even
// beyond its limits. That scans all entries, unless the table is unchanged.
func (s *Shard) SetQuotas(t *quota.Table) {
	if t != s.quotas {
		s.quotas, s.lastQuota = t, nil
		s.countInQuotas(1)
		for i := range s.quotaQueues {
			s.quotaQueues[i].quota = nil
			s.retryAt = immediately
		}
	}
}

// countInQuotas adds the shard's holds and waiters to their quotas (sign 1), or subtracts them (sign -1).
func (s *Shard) countInQuotas(sign int) {
	if s.quotas == nil {
		return
	}
	s.entries.Live(0, math.MaxInt, func(i uint32) {
		if e := s.entries.At(i); e.kind != vacant && e.kind != sharedHold {
			if q, x := s.quotaOf(e), s.readExtra(e); q != nil {
				if !e.isUnclaimed() {
					q.Holds.Add(sign * (1 + int(x.extraPermits))) // extraPermits: further shared holders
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

// notRefused is the result of taking permits, if all were available.
const notRefused Outcome = 0

// takeKeyPermit takes the permits for an active key, or returns why it cannot.
func (s *Shard) takeKeyPermit(now lease.Instant, key []byte) Outcome {
	var q *quota.Quota
	if s.quotas != nil {
		q = s.findQuota(key)
	}
	if q != nil {
		inQuota := q.Holds.Take()
		if !inQuota {
			return BusyQuota
		}
	}
	inBudget := s.budgets.Keys.Take(now)
	if inBudget {
		return notRefused
	}
	if q != nil {
		q.Holds.Add(-1)
	}
	return BusyKeys
}

// takeAdoptionPermit is takeKeyPermit for a pre-crash hold that its client reclaims (pause.go). Waiters may have
// used up Budgets.Keys, so it may exceed that budget, up to twice the limit. Its result for success is Granted.
func (s *Shard) takeAdoptionPermit(now lease.Instant, key []byte) Outcome {
	if s.budgets.Keys.Used() >= 2*s.budgets.Keys.Limit() {
		return NotHeld
	}
	if q := s.quotas.Find(key); q != nil {
		inQuota := q.Holds.Take()
		if !inQuota {
			return NotStored // the token may well hold the key, so its client should try again
		}
	}
	s.budgets.Keys.TakeAnyway(now)
	return Granted
}

// claimQuota takes the quota permit of an unclaimed key. It returns false if the quota is full.
func (s *Shard) claimQuota(e *entry) bool {
	if !e.isUnclaimed() {
		return true
	}
	if q := s.quotaOf(e); q != nil {
		inQuota := q.Holds.Take()
		if !inQuota {
			return false
		}
	}
	e.flags &^= unclaimed
	return true
}

// releaseKeyPermits releases n permits for active keys. The entry must still have its key.
func (s *Shard) releaseKeyPermits(e *entry, n int) {
	s.budgets.Keys.Give(n)
	if s.quotas != nil && !e.isUnclaimed() {
		s.releaseQuotaHolds(e, n)
	}
}

// releaseQuotaHolds releases n permits of the key's quota. s.quotas must not be nil.
func (s *Shard) releaseQuotaHolds(e *entry, n int) {
	if q := s.findQuota(s.keys.keyOf(e)); q != nil {
		q.Holds.Add(-n)
		if len(s.quotaQueues) != 0 && s.quotaQueueOf(q) >= 0 {
			s.retryAt = immediately
		}
	}
}

// takeWaiterPermit takes the permits for a waiter, or returns why it cannot.
func (s *Shard) takeWaiterPermit(now lease.Instant, e *entry) Outcome {
	q := s.quotaOf(e)
	if q != nil {
		inQuota := q.Waiters.Take()
		if !inQuota {
			return BusyQuota
		}
	}
	inBudget := s.budgets.Waiters.Take(now)
	if inBudget {
		return notRefused
	}
	if q != nil {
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
