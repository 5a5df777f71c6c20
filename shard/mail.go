package shard

import "ticketing.example/lease"

// Locator maps keys to shards. Every shard calls it on its own goroutine.
type Locator interface {
	// Locate returns the Config.Index of a key's shard, and the key's hash there.
	Locate(key []byte) (shard int, hash uint64)
}

// Mail is a message between shards about a part, one key of a set of keys that are granted together. The shard of
// the first key, the set's home, reserves the keys one by one (set.go). Shards do no I/O, so the caller transports
// mail, and must follow three rules:
//
//   - Mail from one shard to another keeps its order.
//   - Mail is sent after the log records and changes (TakeChanges) that precede it. Otherwise the log could
//     grant a key ahead of its release.
//   - Mail is sent before the sender's answers, and is received before later requests, including an operator's. So a
//     client that has seen a set released or refused never finds a key still reserved by it.
type Mail struct {
	To      int // the Config.Index of the receiver
	part    *part
	op      mailOp
	outcome Outcome // for mailOutcome; Granted means reserved
}

type mailOp uint8

const (
	// From the set's home shard to the shard of a key.
	mailReserve mailOp = iota // reserve the key, or queue for it
	mailAdopt                 // reserve a key for an adoption: a holder reclaims it while grants pause after a crash (pause.go)
	mailLoad                  // reserve a key of a restored hold; not answered
	mailDrop                  // remove the reservation or the waiter
	// Replies to the home shard.
	mailOutcome
	mailDropped
)

// HasWork reports whether the last commands (Acquire etc.) have left something for Deliver, TakeMail or TakeChanges.
func (s *Shard) HasWork() bool { return len(s.ownMail)+len(s.mail)+len(s.changes) != 0 }

// Deliver handles the mail that the shard has sent to itself. It must follow each command
// after which HasWork is true, before the next one.
func (s *Shard) Deliver(now lease.Instant) {
	for i := 0; i < len(s.ownMail); i++ { // handle may add more
		s.handle(now, s.ownMail[i])
	}
	clear(s.ownMail)
	s.ownMail = s.ownMail[:0]
}

// TakeMail returns the mail for other shards. It is valid until the next command.
func (s *Shard) TakeMail() []Mail {
	mail := s.mail
	s.mail = mail[:0]
	return mail
}

// Receive is the command that handles mail of another shard.
func (s *Shard) Receive(now lease.Instant, m Mail) {
	s.catchUp(now)
	s.handle(now, m)
}

func (s *Shard) send(m Mail) {
	if m.To == s.self {
		s.ownMail = append(s.ownMail, m)
	} else {
		s.mail = append(s.mail, m)
	}
}

// report sends the outcome of a reservation to the set's home shard.
func (s *Shard) report(p *part, o Outcome) {
	s.send(Mail{To: p.set.parts[0].shard, part: p, op: mailOutcome, outcome: o})
}

func (s *Shard) handle(now lease.Instant, m Mail) {
	p, st := m.part, m.part.set
	if m.op < mailDrop { // the first mail about this part
		p.ref = s.parts.add(p)
	}
	switch m.op {
	case mailReserve:
		a := st.Attempt
		a.Key = p.key
		a.Hash = p.hash
		a.Wait = st.Wait - now.Sub(st.since)
		if st.Wait == 0 {
			a.Wait = 0 // a try-lock stays one, even if this shard's now is earlier than the home shard's
		}
		if a.Waited > 0 {
			a.Waited += now.Sub(st.since)
		}
		s.longestLease = max(s.longestLease, a.LeaseSeconds)
		o, _ := s.admit(now, &a, p.ref)
		s.report(p, o)
	case mailAdopt:
		i, e, o := s.claimUnknown(now, p.key, p.hash)
		if o == Granted {
			s.reserve(p.ref, i, e)
		}
		s.report(p, o)
	case mailLoad:
		i, e := s.loadKey(now, p.key, p.hash, 0)
		s.reserve(p.ref, i, e)
	case mailDrop:
		s.dropPart(now, p)
		s.send(Mail{To: st.parts[0].shard, part: p, op: mailDropped})
	case mailOutcome:
		s.advanceSet(now, st, m.outcome)
	case mailDropped:
		s.handleDropped(st)
	}
}

// reserve assigns a vacant key to the part with index ref.
func (s *Shard) reserve(ref, i uint32, e *entry) {
	e.kind = reserved
	e.token = 0
	e.flags = 0
	e.deadline = lease.Never
	s.ensureExtra(e).part = ref
	(*s.parts.at(ref)).entry = i
}

// dropPart removes a part's waiter or reservation, and offers the key to the next waiter.
func (s *Shard) dropPart(now lease.Instant, p *part) {
	switch {
	case p.waiter != 0:
		w := s.waiters.At(p.waiter)
		i := w.entry
		if p.set.cancelled {
			s.noteCancelledWait(now, w, s.entries.At(i), p.set.Waited+now.Sub(p.set.since))
		}
		s.removeWaiter(p.waiter, w, s.entries.At(i))
		s.promote(now, i, s.entries.At(i))
	case p.entry != 0:
		e := s.entries.At(p.entry)
		if p.set.holdFlags()&kept != 0 {
			s.dismissDoubts(now, p.entry, e)
		}
		s.vacate(now, p.entry, e)
		adoptionRefused := p.set.adoption != nil && p.set.granted.Load() == 0
		if now < s.pausedUntil && adoptionRefused { // undo its claim on the key and its quota
			if s.quotas != nil {
				s.releaseQuotaHolds(e, 1)
			}
			e.flags |= unclaimed
			s.maybeForget(now, p.entry, e)
		}
	}
	s.parts.remove(p.ref)
}
