package shard

import (
	"time"

	"ticketing.example/lease"
)

// The sweep frees the memory of keys whose lease has ended, without a waiter and
// without a request since.
const (
	sweepInterval   = 5 * time.Second  // from the end of a pass to the next (§7)
	sweepBatchDelay = time.Millisecond // between the pieces of a pass
	sweepBatch      = 4096             // entries looked at in a piece: some 60 µs
	sweepFrees      = 512              // entries freed in a piece, about: some 100 µs
	sweepStep       = sweepBatch / 16  // entries looked at between two looks at sweepFrees
)

// Advance does what is due at now: timeouts, hand-overs after expiry, and a
// piece of the sweep.
func (s *Shard) Advance(now lease.Instant) {
	s.catchUp(now)
	if s.index.count != 0 && now >= s.sweepAt {
		s.sweep(now)
	}
}

// Next returns the instant at which Advance has work; lease.Never when nothing
// is held or waiting. The end of a wait, or of a lease with a queue, is less
// than a tick of the wheel (0.26 ms) before it.
func (s *Shard) Next() lease.Instant {
	if s.index.count == 0 {
		return lease.Never
	}
	return min(s.sweepAt, s.retryAt, s.wheel.Next(), s.expiries.next|(expiryTick-1))
}

// catchUp begins each command: it lets the waits time out and the leases expire that are due.
func (s *Shard) catchUp(now lease.Instant) {
	if now >= s.wheel.Next() || now >= s.expiries.next || now >= s.retryAt {
		s.processDue(now)
	}
}

func (s *Shard) processDue(now lease.Instant) {
	for j, ok := s.wheel.Expire(now); ok; j, ok = s.wheel.Expire(now) {
		w := s.waiters.At(j)
		i, e := w.entry, s.entries.At(w.entry)
		w.timer = 0
		s.timeOut(j, w, e)
		s.promote(now, i, e)
	}
	if s.expireDue(now); now >= s.retryAt {
		s.retryQuotaQueues(now)
	}
	s.Deliver(now)
}

// sweep does a piece of a pass over all entries.
func (s *Shard) sweep(now lease.Instant) {
	s.sweepNow = now
	keep := s.index.count - sweepFrees
	for seen := 0; seen < sweepBatch; seen += sweepStep {
		s.sweepFrom = s.entries.Live(s.sweepFrom, sweepStep, s.sweepOne)
		if s.sweepFrom == 0 {
			s.sweepAt = now.Add(sweepInterval)
			return
		}
		if s.index.count <= keep {
			break
		}
	}
	s.sweepAt = now.Add(sweepBatchDelay)
}

// sweepEntry frees an entry whose lease has expired unwatched, and grants shares that the
// admission of keys has held back.
func (s *Shard) sweepEntry(i uint32) {
	switch e := s.entries.At(i); {
	case e.kind != vacant && e.flags&scheduled == 0 && s.sweepNow >= e.deadline:
		s.expire(s.sweepNow, i, e)
	case e.kind == sharedKey:
		s.promote(s.sweepNow, i, e)
	}
}
