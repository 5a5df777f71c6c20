package shard

import (
	"slices"
	"time"

	"ticketing.example/internal/base/queue"
	"ticketing.example/internal/config/quota"
	"ticketing.example/lease"
)

// quotaQueue lists the keys whose first waiter is blocked only by a full quota, the limit on holds under one
// key prefix (quotas.go). They are shared keys with room for another holder, and keys that were locked as a
// precaution after a crash, until that pause ended (pause.go).
//
// Room in the quota that this shard frees goes to these keys before its next command. Other shards do not
// announce the room that they free, so the shard also polls while it has such keys.
type quotaQueue struct {
	quota   *quota.Quota        // nil after a reload has replaced the quota
	entries queue.Queue[uint32] // entry indexes, oldest first; stale unless the entry has inQuotaQueue set
}

const (
	quotaPollInterval               = 2 * time.Millisecond
	immediately       lease.Instant = 1 // a Shard.retryAt that is due at the next command
)

// quotaQueueOf returns the position of q's queue in s.quotaQueues, or -1.
func (s *Shard) quotaQueueOf(q *quota.Quota) int {
	return slices.IndexFunc(s.quotaQueues, func(blocked quotaQueue) bool { return blocked.quota == q })
}

// waitForQuota adds a key to the queue of its quota, unless it is there already.
func (s *Shard) waitForQuota(now lease.Instant, i uint32, e *entry) {
	x, q := s.ensureExtra(e), s.quotaOf(e)
	if x.inQuotaQueue {
		return
	}
	at := s.quotaQueueOf(q)
	if at < 0 {
		at = len(s.quotaQueues)
		s.quotaQueues = append(s.quotaQueues, quotaQueue{quota: q})
	}
	s.quotaQueues[at].entries.Push(i)
	x.inQuotaQueue = true
	s.retryAt = min(s.retryAt, now.Add(quotaPollInterval))
}

func (s *Shard) retryQuotaQueues(now lease.Instant) {
	for at := range s.quotaQueues { // retryFirst may append
		for range s.quotaQueues[at].entries.Len() {
			hadRoom := s.retryFirst(now, &s.quotaQueues[at])
			if !hadRoom {
				break
			}
		}
	}
	s.quotaQueues = slices.DeleteFunc(s.quotaQueues, func(blocked quotaQueue) bool { return blocked.entries.Len() == 0 })
	s.retryAt = lease.Never
	if len(s.quotaQueues) != 0 {
		s.retryAt = now.Add(quotaPollInterval)
	}
}

// retryFirst offers the oldest key in blocked to its waiters. It returns false if the quota is still full.
func (s *Shard) retryFirst(now lease.Instant, blocked *quotaQueue) bool {
	i := *blocked.entries.At(0)
	if !s.entries.Has(i) || !s.readExtra(s.entries.At(i)).inQuotaQueue {
		blocked.entries.Pop()
		return true
	}
	e := s.entries.At(i)
	pauseOver := e.isBlockedByQuota()
	waits := pauseOver || (e.kind == sharedKey && s.readExtra(e).waiters != 0)
	if q := blocked.quota; waits && q != nil && q.Holds.Used() >= q.Holds.Limit() {
		return false
	}
	blocked.entries.Pop()
	s.ensureExtra(e).inQuotaQueue = false
	if pauseOver {
		s.expire(now, i, e)
	} else if waits {
		s.promote(now, i, e)
	}
	return true
}
