package shard

import (
	"slices"
	"time"

	"ticketing.example/internal/queue"
	"ticketing.example/internal/quota"
	"ticketing.example/lease"
)

// starved are the shared keys, and those that the pause has left, whose first waiter lacks only a place in a quota. A place that
// returns on this shard goes to them before the next command. Other shards send no word of theirs,
// so the shard polls while it has such keys.
type starved struct {
	quota   *quota.Quota        // nil: a reload has replaced it
	entries queue.Queue[uint32] // oldest first; an item counts only while its extra says starved
}

const (
	starvedPoll                 = 2 * time.Millisecond
	atOnceInstant lease.Instant = 1 // before any command
)

func (s *Shard) starvedOf(q *quota.Quota) int {
	return slices.IndexFunc(s.starved, func(st starved) bool { return st.quota == q })
}

func (s *Shard) starve(now lease.Instant, i uint32, e *entry) {
	x, q := s.extraOf(e), s.quotaOf(e)
	if x.starved {
		return
	}
	at := s.starvedOf(q)
	if at < 0 {
		at, s.starved = len(s.starved), append(s.starved, starved{quota: q})
	}
	s.starved[at].entries.Push(i)
	x.starved, s.retryAt = true, min(s.retryAt, now.Add(starvedPoll))
}

func (s *Shard) retryStarved(now lease.Instant) {
	for at := range s.starved { // promote may append
		for range s.starved[at].entries.Len() {
			if !s.retryFirst(now, &s.starved[at]) {
				break
			}
		}
	}
	s.starved = slices.DeleteFunc(s.starved, func(st starved) bool { return st.entries.Len() == 0 })
	if s.retryAt = lease.Never; len(s.starved) != 0 {
		s.retryAt = now.Add(starvedPoll)
	}
}

// retryFirst promotes the oldest key, and reports false if that has to go on waiting.
func (s *Shard) retryFirst(now lease.Instant, st *starved) bool {
	i := *st.entries.At(0)
	if !s.entries.Has(i) || !s.peek(s.entries.At(i)).starved {
		st.entries.Pop()
		return true
	}
	e := s.entries.At(i)
	resumed := e.lacksPlace()
	waits := resumed || e.kind == shared && s.peek(e).waiters != 0
	if q := st.quota; waits && q != nil && q.Holds.Used() >= q.Holds.Limit() {
		return false
	}
	st.entries.Pop()
	s.extraOf(e).starved = false
	if resumed {
		s.expire(now, i, e)
	} else if waits {
		s.promote(now, i, e)
	}
	return true
}
