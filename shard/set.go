package shard

import (
	"bytes"
	"sync/atomic"

	"ticketing.example/lease"
)

// The shard of a set's first key is its home. The home has the keys reserved one after the
// other in ascending order, which rules out deadlock. A reservation waits in the key's queue
// like any attempt, and has no token, lease or record. With the last one, the home turns that
// of the first key into the hold: one token, one lease, one record. When the hold or the
// attempt is over, the home has the reservations dropped. mail.go is the side of the keys.

// set is an attempt on several keys, and then their hold.
type set struct {
	// Any shard reads these; they do not change until the set is used again.
	Attempt
	parts    []part
	since    lease.Instant
	adoption *Extension // not nil: no acquire, but a holder that comes back after a crash

	// The hold as the home last published it, for the shards of the other keys.
	token             atomic.Uint64 // 0: none
	granted, deadline atomic.Int64
	kept              atomic.Bool

	// Only the home touches these.
	state      setState
	requested  int  // parts that were asked to reserve, and have not confirmed their drop
	answered   bool // the request has had its first event
	departure  departure
	next, prev *set // in the list of its session, while reserving and present
}

type setState uint8

const (
	reserving setState = iota // left by the last reservation, by a refusal, or with the session
	holding                   // left when the hold ends
	dropping                  // left, for the spare sets, when each part has confirmed
)

// part is one key of a set.
type part struct {
	set   *set
	key   []byte
	hash  uint64
	shard int

	// Only that shard touches these. 0: none.
	ref    uint32 // in Shard.parts
	waiter uint32
	entry  uint32 // reserved
}

// maxSpareSets is how many sets a shard keeps for use again: as many as can be in flight.
const maxSpareSets = acquiresInFlight

func (s *Shard) setOf(e *entry) *set { return s.setOfPart(s.readExtra(e).part) }

func (s *Shard) setOfPart(ref uint32) *set {
	if ref == 0 {
		return nil
	}
	return (*s.parts.at(ref)).set
}

// keyList returns the keys of a set, and nil for no set.
func (st *set) keyList() []byte {
	if st == nil {
		return nil
	}
	return st.Set
}

// keysOf returns the key of a hold, or all keys of its set.
func (s *Shard) keysOf(e *entry) []byte {
	if st := s.setOf(e); st != nil {
		return st.Set
	}
	return s.keys.keyOf(e)
}

func (st *set) publish(e *entry) {
	st.granted.Store(int64(e.granted))
	st.deadline.Store(int64(e.deadline))
	st.kept.Store(e.flags&kept != 0)
	st.token.Store(e.token)
}

// newSet returns a set that is reserving and has asked for nothing yet.
func (s *Shard) newSet(now lease.Instant, a *Attempt) *set {
	var st *set
	if last := len(s.spareSets) - 1; last >= 0 {
		st, s.spareSets = s.spareSets[last], s.spareSets[:last]
	} else {
		st = new(set)
	}
	keys := append(st.Set[:0], a.Set...)
	*st = set{parts: st.parts[:0], since: now, Attempt: Attempt{
		Set: keys, Owner: a.Owner, Session: a.Session, Connection: a.Connection, Client: a.Client,
		Wait: a.wait(), Waited: a.Waited, LeaseSeconds: a.LeaseSeconds, Tag: a.Tag,
	}}
	for more := true; more; {
		p := part{set: st}
		p.key, keys, more = bytes.Cut(keys, []byte{' '})
		p.shard, p.hash = s.locator.Locate(p.key)
		st.parts = append(st.parts, p)
	}
	return st
}

func (s *Shard) beginSet(now lease.Instant, a *Attempt) {
	st := s.newSet(now, a)
	s.linkSet(st)
	s.requestNextKey(now, st, mailReserve)
}

func (s *Shard) linkSet(st *set) {
	of := s.attemptsOf(st.Session)
	if st.next, of.sets = of.sets, st; st.next != nil {
		st.next.prev = st
	}
}

func (s *Shard) unlinkSet(st *set) {
	if st.departure != present {
		return
	}
	if st.prev == nil {
		s.attemptsOf(st.Session).sets = st.next
	} else {
		st.prev.next = st.next
	}
	if st.next != nil {
		st.next.prev = st.prev
	}
	st.next, st.prev = nil, nil
}

// requestNextKey asks for the next key. The first is asked at once, in the order of the commands (§4.4).
func (s *Shard) requestNextKey(now lease.Instant, st *set, op mailOp) {
	p := &st.parts[st.requested]
	if st.requested++; st.requested == 1 {
		s.handle(now, Mail{part: p, op: op})
	} else {
		s.send(Mail{To: p.shard, part: p, op: op})
	}
}

// advanceSet takes the outcome of the reservation that a set waits for.
func (s *Shard) advanceSet(now lease.Instant, st *set, o Outcome) {
	switch {
	case st.state != reserving: // the drop is on its way
	case o == Parked:
		if !st.answered {
			s.answerSet(st, s.count(Parked, false), 0)
		}
		if st.departure != present {
			s.leaveSet(st, st.departure)
		}
	case o != Granted:
		s.refuseSet(st, o)
	case st.adoption != nil:
		s.adoptSet(now, st)
	case st.requested < len(st.parts):
		s.requestNextKey(now, st, mailReserve)
	default:
		s.grantSet(now, st)
	}
}

func (s *Shard) grantSet(now lease.Instant, st *set) {
	if s.journal.forbidsExtended() {
		s.refuseSet(st, Unsupported)
		return
	}
	i := st.parts[0].entry
	o, token := s.grant(now, &st.Attempt, 0, i, s.entries.At(i), st.since)
	if o != Granted {
		s.refuseSet(st, o)
		return
	}
	if st.answered {
		s.counters.Handovers++
	}
	s.counters.WaitNanos.Observe(int64(now.Sub(st.since)))
	s.unlinkSet(st)
	st.state = holding
	s.answerSet(st, s.count(Granted, false), token)
}

// refuseSet ends an attempt that is still reserving, and reports whether it was.
func (s *Shard) refuseSet(st *set, o Outcome) bool {
	if st.state != reserving {
		return false
	}
	if st.adoption != nil {
		if o != NotStored {
			o = NotHeld
		}
		o = s.refuseExtension(st.adoption, o)
	}
	s.answerSet(st, s.count(o, st.Client != ""), 0)
	s.unlinkSet(st)
	s.dropSet(st)
	return true
}

// leaveSet ends the attempt of a session that has ended, as soon as it has had its first answer.
func (s *Shard) leaveSet(st *set, how departure) {
	s.unlinkSet(st)
	if st.departure = how; !st.answered {
		return
	}
	if how == dismissed {
		s.answerSet(st, Undone, 0)
	}
	s.counters.Left++
	s.dropSet(st)
}

func (s *Shard) answerSet(st *set, o Outcome, token uint64) {
	e := Event{Owner: st.Owner, Token: token, Session: st.Session, Kind: o, Tag: st.Tag, LeaseSeconds: st.LeaseSeconds}
	switch {
	case st.adoption != nil:
		e.Answers, e.Token = AnExtension, st.adoption.Token
	case !st.answered:
		e.Answers = AnAcquire
	}
	st.answered = true
	s.emit(e, st.Set)
}

func (s *Shard) dropSet(st *set) {
	st.state = dropping
	st.token.Store(0)
	for i := range st.requested {
		s.send(Mail{To: st.parts[i].shard, part: &st.parts[i], op: mailDrop})
	}
}

// handleDropped takes the last mail about a part. After that of the last part, no shard knows the set.
func (s *Shard) handleDropped(st *set) {
	if st.requested--; st.requested == 0 && len(s.spareSets) < maxSpareSets {
		s.spareSets = append(s.spareSets, st)
	}
}
