package shard

import (
	"math"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/queue"
	"ticketing.example/lease"
)

// journal has the records of a shard's decisions for the replicated log, and the grants
// that are not known to be committed. On a single node a shard has none.
//
// The lease of a grant starts when the grant commits. Until then the entry has
// no deadline, so that time does not end a hold which no other node knows of.
type journal struct {
	records []byte              // since TakeRecords
	grants  uint64              // recorded in all; a grant's number is this when it was recorded
	started uint64              // grants numbered up to this are confirmed or abandoned
	pending queue.Queue[expiry] // the others, in order; stale where the hold has ended
	gate    replica.Gate
}

func (j *journal) isExtended() bool { return j.gate != nil && j.gate.ExtendedRecords() }

// A gate can close while an attempt waits, because a member is downgraded. So it is asked before
// each grant is decided. What is decided is recorded, whatever the gate says by then.

// forbidsExtended reports whether the gate forbids the grant of a key set or a share now.
func (j *journal) forbidsExtended() bool {
	return j != nil && j.gate != nil && !j.gate.ExtendedRecords()
}

// forbidsMixing reports whether the gate forbids a grant beside another limit now.
func (j *journal) forbidsMixing() bool {
	if j == nil {
		return false
	}
	gate, ok := j.gate.(replica.MixingGate)
	return ok && !gate.MixedLimits()
}

// maxRetainedRecordBytes is how many bytes of records a burst may leave memory for.
const maxRetainedRecordBytes = 1 << 20

// Records returns the records of what was decided since the last
// TakeRecords, in order. They stay as they are until the next command.
func (s *Shard) Records() []byte { return s.journal.records }

// TakeRecords hands the records over. The next ones are written to the memory of next.
func (s *Shard) TakeRecords(next []byte) []byte {
	records := s.journal.records
	if cap(next) > maxRetainedRecordBytes {
		next = nil
	}
	s.journal.records = next[:0]
	return records
}

// Grants returns how many grants were recorded in all. Their numbers are 1 to
// this, in order.
func (s *Shard) Grants() uint64 { return s.journal.grants }

// Confirm says at now that the grants numbered up to upTo are committed: the
// leases of those that still hold start now. What is confirmed stays confirmed;
// to confirm what was not granted yet is a defect of the caller and panics.
func (s *Shard) Confirm(now lease.Instant, upTo uint64) {
	s.catchUp(now)
	for j := s.journal; j.started < upTo; j.started++ {
		grant := j.pending.Pop()
		if e := s.entryOf(grant); e != nil {
			e.granted = now
			s.setDeadline(grant.entry, e, now.Add(lease.Seconds(e.leaseSeconds)))
		}
	}
}

// Abandon forgets every key, waiter, event and record, because they are another
// node's to decide now, and gives the budgets back what the shard had taken. The
// counters and the numbers of grants go on.
func (s *Shard) Abandon(now lease.Instant) {
	keys, waiters := s.Keys(), s.Waiters()
	extraPermits := 0
	s.extras.Live(0, math.MaxInt, func(i uint32) { extraPermits += int(s.extras.At(i).extraPermits) })
	s.countInQuotas(-1)
	c, j, quotas := s.counters, *s.journal, s.quotas
	*s = *New(Config{
		MaxWaiters: int(s.maxWaiters), Budgets: s.budgets, Loops: len(s.sessions), MaxHold: s.maxHold,
		Journal: true, Gate: j.gate, Index: s.self, Locator: s.locator, Observer: s.observer,
	}, now)
	s.sweepOne = s.sweepEntry // New has bound it to the shard that was copied from
	s.counters, s.quotas = c, quotas
	s.counters.Abandoned = c.Granted + c.Loaded - c.Released - c.Expiries - c.Unknown
	s.counters.Left += uint64(waiters)
	s.journal.grants, s.journal.started = j.grants, j.grants
	s.budgets.Keys.Give(keys + extraPermits)
	s.budgets.Waiters.Give(waiters)
}

// recordGrant records that an entry has a new holder, whose lease is not to
// start before Confirm.
func (s *Shard) recordGrant(i uint32, e *entry) {
	j := s.journal
	j.grants++
	j.pending.Push(expiry{lease.Never, e.token, i})
	r := replica.Record{Kind: replica.RecordGrant, Token: e.token, Lease: uint32(e.leaseSeconds), Key: s.keysOf(e), Terms: s.termsOf(i, e)}
	// For a set or a share, the gate was asked before the decision. A name is just left out.
	if r.Limit != 0 || len(r.Key) > int(e.keyLen) || r.Client != "" && j.isExtended() {
		r.Kind = replica.RecordGrantWith
	}
	if e.kind == sharedHold && s.otherLimit(s.readExtra(s.keyEntry(e)), r.Limit) != 0 {
		r.Kind = replica.RecordGrantMixed
	}
	s.record(&r)
}

func (s *Shard) record(r *replica.Record) {
	s.journal.records = replica.AppendRecord(s.journal.records, r)
}
