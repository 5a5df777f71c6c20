package shard

import (
	"slices"
	"time"

	"ticketing.example/internal/queue"
	"ticketing.example/internal/quota"
	"ticketing.example/lease"
)

// quotaQueue are the shared keys, and those that the pause has left, whose first waiter lacks only a place in a quota. A place that
// returns on this shard goes to them before the next command. Other shards send no word of theirs,
// so the shard polls while it has such keys.
type quotaQueue struct {
	quota   *quota.Quota        // nil: a reload has replaced it
	entries queue.Queue[uint32] // oldest first; an item counts only while its extra says starved
}

const (
	quotaPollInterval               = 2 * time.Millisecond
	immediately       lease.Instant = 1 // before any command
)

func (s *Shard) quotaQueueOf(q *quota.Quota) int {
	return slices.IndexFunc(s.quotaQueues, func(st quotaQueue) bool { return st.quota == q })
}

func (s *Shard) waitForQuota(now lease.Instant, i uint32, e *entry) {
	x, q := s.ensureExtra(e), s.quotaOf(e)
	if x.inQuotaQueue {
		return
	}
	at := s.quotaQueueOf(q)
	if at < 0 {
		at, s.quotaQueues = len(s.quotaQueues), append(s.quotaQueues, quotaQueue{quota: q})
	}
	s.quotaQueues[at].entries.Push(i)
	x.inQuotaQueue, s.retryAt = true, min(s.retryAt, now.Add(quotaPollInterval))
}

func (s *Shard) retryQuotaQueues(now lease.Instant) {
	for at := range s.quotaQueues { // promote may append
		for range s.quotaQueues[at].entries.Len() {
			if !s.retryFirst(now, &s.quotaQueues[at]) {
				break
			}
		}
	}
	s.quotaQueues = slices.DeleteFunc(s.quotaQueues, func(st quotaQueue) bool { return st.entries.Len() == 0 })
	if s.retryAt = lease.Never; len(s.quotaQueues) != 0 {
		s.retryAt = now.Add(quotaPollInterval)
	}
}

// retryFirst promotes the oldest key, and reports false if that has to go on waiting.
func (s *Shard) retryFirst(now lease.Instant, st *quotaQueue) bool {
	i := *st.entries.At(0)
	if !s.entries.Has(i) || !s.readExtra(s.entries.At(i)).inQuotaQueue {
		st.entries.Pop()
		return true
	}
	e := s.entries.At(i)
	resumed := e.lacksPermit()
	waits := resumed || e.kind == sharedKey && s.readExtra(e).waiters != 0
	if q := st.quota; waits && q != nil && q.Holds.Used() >= q.Holds.Limit() {
		return false
	}
	st.entries.Pop()
	s.ensureExtra(e).inQuotaQueue = false
	if resumed {
		s.expire(now, i, e)
	} else if waits {
		s.promote(now, i, e)
	}
	return true
}
