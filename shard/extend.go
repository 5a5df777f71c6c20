package shard

import (
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/lease"
)

// Extension asks for a new end of a lease (§4.6). Its Attempt describes the hold: Key, Hash
// and Set find it, and the rest matters only after a crash, where a Limit of 0 adopts nothing.
type Extension struct {
	Attempt
	Token   uint64
	Seconds uint32 // the lease expires so much later than now
	Keep    bool   // show the key as kept
	Store   bool   // the pause after a crash would not cover this lease (stored.go)
}

// Extend makes the lease of a token end so many seconds from now, whether that is later
// or earlier than before. It is false for 0 seconds, if the token does not hold the key,
// and if the key would be held for longer than Config.MaxHold in all. Then only the events
// that were due by time have happened.
func (s *Shard) Extend(now lease.Instant, key []byte, hash, token uint64, seconds uint32) bool {
	return s.ExtendWith(now, &Extension{Attempt: Attempt{Key: key, Hash: hash, Limit: 1}, Token: token, Seconds: seconds}) == Extended
}

// ExtendWith is Extend for any kind of hold. It returns Extended or NotHeld, or Pending for a
// key set that comes back after a crash.
func (s *Shard) ExtendWith(now lease.Instant, x *Extension) Outcome {
	s.catchUp(now)
	_, _, i, e := s.findHold(now, x.Key, x.Hash, x.Set, x.Token)
	if i == 0 && s.mayAdopt(now, x) {
		if x.Set != nil {
			s.beginAdoption(now, x)
			return Pending
		}
		i, e = s.adopt(now, x)
	}
	// No client knows the token of an unconfirmed grant.
	if i == 0 || !e.isHold() || e.deadline == lease.Never || x.Seconds == 0 || now.Add(lease.Seconds(x.Seconds)) > e.granted.Add(s.maxHold) {
		s.counters.NotExtended++
		return NotHeld
	}
	s.extend(now, i, e, x)
	return Extended
}

func (s *Shard) extend(now lease.Instant, i uint32, e *entry, x *Extension) {
	s.counters.Extended++
	former, record := e.deadline, replica.RecordExtend
	e.flags = e.flags&^(kept|restored) | extended
	if x.Keep {
		e.flags |= kept
	}
	s.setDeadline(i, e, now.Add(lease.Seconds(x.Seconds)))
	if x.Store {
		s.store(i, e, former)
	} else {
		s.longestLease = max(s.longestLease, uint8(min(x.Seconds, replica.MaxLease)))
		s.unstore(e)
	}
	if s.journal != nil {
		if x.Keep && s.journal.isExtended() {
			record = replica.RecordKeep
		}
		s.record(&replica.Record{Kind: record, Token: e.token, Lease: x.Seconds, Key: s.keys.keyOf(e)})
	}
}

// secondsLeft returns the lease that an entry needs after a restart: the whole lease or,
// after an extension, the rest of it.
func secondsLeft(now lease.Instant, e *entry) uint32 {
	if e.flags&extended == 0 {
		return uint32(e.leaseSeconds)
	}
	return uint32((e.deadline.Sub(now) + time.Second - 1) / time.Second)
}
