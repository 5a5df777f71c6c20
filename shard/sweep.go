package shard

import (
	"time"

	"ticketing.example/lease"
)

// The sweep is a periodic scan of all entries, in batches. It removes expired keys that have no waiter and
// that no request has touched since.
const (
	sweepInterval   = 5 * time.Second  // the time from the end of a scan to the next (§7)
	sweepBatchDelay = time.Millisecond // between the batches of a scan
	sweepBatch      = 4096             // entries scanned in a batch: about 60 µs
	sweepFrees      = 512              // entries freed in a batch, roughly: about 100 µs
	sweepStep       = sweepBatch / 16  // entries scanned between two checks of sweepFrees
)

// Advance does the work that is due at now: timeouts, grants to waiters after an expiry, a batch of the sweep,
// and the clock in the list of holds.
func (s *Shard) Advance(now lease.Instant) {
	s.catchUp(now)
	if s.index.count != 0 && now >= s.sweepAt {
		s.sweep(now)
	}
	s.updateList(now)
}

// Next returns when Advance next has work, or lease.Never if the shard is empty. The deadline of a wait, or of a
// lease with waiters, is rounded up by less than one timer tick (0.26 ms).
func (s *Shard) Next() lease.Instant {
	if s.index.count == 0 {
		return lease.Never
	}
	return min(s.sweepAt, s.retryAt, s.wheel.Next(), s.expiries.nextWakeup(), s.listing.due())
}

// catchUp runs at the start of each command, such as Acquire.
func (s *Shard) catchUp(now lease.Instant) {
	if now >= s.wheel.Next() || now >= s.expiries.next || now >= s.retryAt {
		s.processDue(now)
	}
}

// processDue times out waiters (wheel), expires leases, and at retryAt retries the waiters that a quota blocks.
func (s *Shard) processDue(now lease.Instant) {
	for j, ok := s.wheel.Expire(now); ok; j, ok = s.wheel.Expire(now) {
		w := s.waiters.At(j)
		i, e := w.entry, s.entries.At(w.entry)
		w.timer = 0
		s.timeOut(j, w, e)
		s.promote(now, i, e)
	}
	s.expireDue(now)
	if now >= s.retryAt {
		s.retryQuotaQueues(now)
	}
	s.Deliver(now)
}

// sweep runs one batch of the sweep.
func (s *Shard) sweep(now lease.Instant) {
	s.sweepNow = now
	stopAtCount := s.index.count - sweepFrees
	for seen := 0; seen < sweepBatch; seen += sweepStep {
		s.sweepFrom = s.entries.Live(s.sweepFrom, sweepStep, s.sweepOne)
		if s.sweepFrom == 0 {
			s.sweepAt = now.Add(sweepInterval)
			return
		}
		if s.index.count <= stopAtCount {
			break
		}
	}
	s.sweepAt = now.Add(sweepBatchDelay)
}

// sweepEntry expires an entry that is overdue and not scheduled in the expiry heap. For a semaphore or read lock,
// it retries the waiters that the server-wide limit of keys has blocked.
func (s *Shard) sweepEntry(i uint32) {
	switch e := s.entries.At(i); {
	case e.kind != vacant && e.flags&scheduled == 0 && s.sweepNow >= e.deadline:
		s.expire(s.sweepNow, i, e)
	case e.kind == sharedKey:
		s.promote(s.sweepNow, i, e)
	}
}
