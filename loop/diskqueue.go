package loop

import (
	"bytes"
	"cmp"
	"slices"

	"ticketing.example/codec"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// diskQueue is a loop's side of the state directory. The shard decides at once, and the answer
// waits until the keeper has written what a crash must not lose: the change of a hold that is
// stored by key, or a pause that covers the lease of a grant.
type diskQueue struct {
	submitted uint64            // changes given to the keeper, in all
	answers   []queuedAnswer    // in the order of their decisions
	orderKeys map[orderKey]bool // that have one of those answers
}

// queuedAnswer is an answer that waits for the disk, or behind one that does.
type queuedAnswer struct {
	message
	change shard.Change
	number uint64 // of the change, as submitted counts; 0: it has none
}

// orderKey names answers that must keep their order (E8.4). Token 0 stands for the grants of the
// keys, and for the probes and cancels that must not overtake those.
type orderKey struct {
	session shard.Session
	holdID
}

// orderToken returns the token in the line of an answer, or false if it needs no order.
func (m *message) orderToken() (uint64, bool) {
	switch m.outcome {
	case shard.Granted, shard.Cancelled:
		return 0, true
	case shard.Extended, shard.Released, shard.NotHeld, shard.AboveMaxHold, shard.NotStored:
		return m.Token, m.kind == fromClient || m.kind == diskResult
	}
	return 0, false
}

// follows reports whether an answer has to stay behind one that waits.
func (st *diskQueue) follows(m *message) bool {
	token, ordered := m.orderToken()
	return ordered && m.outcome != shard.Granted && st.orderKeys[orderKey{m.session, holdID{token, string(m.Keys)}}]
}

func (st *diskQueue) add(u *queuedAnswer) {
	if st.orderKeys == nil {
		st.orderKeys = map[orderKey]bool{}
	}
	token, _ := u.orderToken()
	st.answers, st.orderKeys[orderKey{u.session, holdID{token, string(u.Keys)}}] = append(st.answers, *u), true
}

// extend has the shard extend a lease. One that the pause after a crash would not cover is stored.
func (l *loop) extend(x *shard.Extension) shard.Outcome {
	k := l.srv.persister
	x.Store = k != nil && !(k.granting.Load() && k.covers(x.Seconds))
	x.Unstorable = x.Store && k.failing.Load()
	o := l.shard.ExtendWith(l.now, x)
	if o == shard.Extended && x.Store && x.Seconds <= codec.MaxLease && !x.Keep {
		k.requestCover(x.Seconds) // so that the next one need not wait
	}
	return o
}

// admitLongerLease is admitAcquire for a lease that the pause after a crash would not cover yet.
func (l *loop) admitLongerLease(s *session, m *message) bool {
	switch {
	case !l.srv.persister.requestCover(m.Seconds):
		l.busyState++
		l.reply(s, m, codec.StatusBusy)
	case s.channelEntry == nil:
		s.pause = untilWritten
	default: // at level 2 only the grant waits
		return true
	}
	return false
}

// mayAwaitDisk is a cheap test that nearly every answer fails.
func (l *loop) mayAwaitDisk(m *message) bool {
	return l.srv.persister != nil && (len(l.diskQueue.answers)+len(l.shard.Changes()) != 0 || l.isUncovered(m))
}

// isUncovered reports whether m is a grant with a longer lease than the pause after a crash would be.
func (l *loop) isUncovered(m *message) bool {
	return m.outcome == shard.Granted && !l.srv.persister.covers(m.Seconds)
}

// awaitDisk keeps an answer if it has to wait, and reports whether it did. A request gets the
// interim answer Pending. That returns its place, so a slow disk holds up no other request.
func (l *loop) awaitDisk(m *message) bool {
	u := queuedAnswer{message: *m}
	if m.kind == fromClient && (m.outcome == shard.Extended || m.outcome == shard.Released && !l.srv.persister.failing.Load()) {
		for i, c := range slices.Backward(l.shard.Changes()) {
			if c.Token == m.Token && bytes.Equal(c.Keys, m.Keys) {
				u.change, u.number = c, l.diskQueue.submitted+uint64(i)+1
				break
			}
		}
	}
	if l.isUncovered(m) {
		l.srv.persister.requestCover(m.Seconds)
	} else if u.number == 0 && !l.diskQueue.follows(m) {
		return false
	}
	if u.Keys = bytes.Clone(m.Keys); m.kind == fromClient {
		u.kind, u.permit, m.outcome = diskResult, noPermit, shard.Pending
		l.deliver(m)
	}
	l.diskQueue.add(&u)
	return true
}

func (l *loop) submitChanges() {
	if changes := l.shard.TakeChanges(); len(changes) != 0 {
		l.diskQueue.submitted += uint64(len(changes))
		l.srv.persister.submit(l.idx, changes)
	}
}

// revertExtensions refuses the extensions that the disk does not cover. One that shortens a lease stands,
// because a write that seems to have failed may yet store it.
func (l *loop) revertExtensions(all []queuedAnswer) {
	covered := map[holdID]lease.Instant{}
	for i := range all {
		c := &all[i].change
		id := holdID{c.Token, string(c.Keys)}
		until := cmp.Or(covered[id], c.Former)
		if covered[id] = min(until, c.Deadline); c.Deadline > until {
			all[i].outcome = shard.NotStored
		}
	}
	for _, u := range slices.Backward(all) {
		if u.outcome == shard.NotStored && u.number != 0 {
			l.shard.Revert(l.now, &u.change)
		}
	}
}

// handleWritten goes on with what waited for the disk: the answers to the changes up to a
// number, and sessions with a longer lease than any before. After a failure no answer
// waits any longer, and extensions and grants are taken back.
func (l *loop) handleWritten(upTo uint64, failed bool) {
	all := l.diskQueue.answers
	l.diskQueue.answers, l.diskQueue.orderKeys = nil, nil
	if failed {
		l.revertExtensions(all)
	}
	for i := range all {
		switch u, uncovered := &all[i], l.isUncovered(&all[i].message); {
		case uncovered && failed:
			l.releaseGrant(u.Keys, u.Token)
			l.busyState++
			u.outcome = shard.BusyState
			l.deliver(&u.message)
		case uncovered:
			l.srv.persister.requestCover(u.Seconds)
			l.diskQueue.add(u)
		case u.number > upTo && !failed || l.diskQueue.follows(&u.message):
			l.diskQueue.add(u)
		default:
			l.deliver(&u.message)
		}
	}
	l.answerWaiters()
	for _, sl := range slices.Backward(l.slots) { // the last that is touched is settled first
		if s := sl.session; s != nil && s.pause == untilWritten && s.state == open {
			l.endPause(s)
		}
	}
}
