package loop

import (
	"bytes"
	"cmp"
	"slices"

	"ticketing.example/codec"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// storing is a loop's side of the holds that the state directory lists by key. The shard
// changes such a hold at once, and the answer waits until the keeper has written it.
type storing struct {
	submitted uint64 // changes given to the keeper, in all
	answers   []unwritten
}

// unwritten is an answer that waits for the disk.
type unwritten struct {
	message
	change shard.Change
	number uint64 // of the change, as submitted counts
}

// extend has the shard extend a lease. One that the pause after a crash would not cover is stored.
func (l *loop) extend(x *shard.Extension) shard.Outcome {
	k := l.srv.keeper
	x.Store = k != nil && !(k.granting.Load() && k.covers(x.Seconds))
	x.Unstorable = x.Store && k.failing.Load()
	o := l.shard.ExtendWith(l.now, x)
	if o == shard.Extended && x.Store && x.Seconds <= codec.MaxLease && !x.Keep {
		k.want(x.Seconds) // so that the next one need not wait
	}
	return o
}

// awaitDisk keeps a copy of m if its request has changed a stored hold, and makes m the
// interim answer Pending. That returns its place, so a slow disk holds up no other request.
func (l *loop) awaitDisk(m *message) {
	if m.task != fromClient || m.outcome != shard.Extended && (m.outcome != shard.Released || l.srv.keeper.failing.Load()) {
		return
	}
	for i, c := range slices.Backward(l.shard.Changes()) {
		if c.Token == m.Token {
			u := unwritten{*m, c, l.storing.submitted + uint64(i) + 1}
			u.Keys, u.task, u.place = bytes.Clone(m.Keys), endOfStoring, noPlace
			l.storing.answers = append(l.storing.answers, u)
			m.outcome = shard.Pending
			return
		}
	}
}

func (l *loop) submitChanges() {
	if changes := l.shard.TakeChanges(); len(changes) != 0 {
		l.storing.submitted += uint64(len(changes))
		l.srv.keeper.submit(l.idx, changes)
	}
}

// takeBack refuses the extensions that the disk does not cover. One that shortens a lease stands,
// because a write that seems to have failed may yet store it.
func (l *loop) takeBack(all []unwritten) {
	covered := map[uint64]lease.Instant{} // by token
	for i := range all {
		c := &all[i].change
		until := cmp.Or(covered[c.Token], c.Former)
		if covered[c.Token] = min(until, c.Deadline); c.Deadline > until {
			all[i].outcome = shard.NotStored
		}
	}
	for _, u := range slices.Backward(all) {
		if u.outcome == shard.NotStored {
			l.shard.Revert(l.now, &u.change)
		}
	}
}

// handleWritten goes on with what waited for the disk: the answers to the changes up to a
// number, and sessions with a longer lease than any before. After a failure no answer
// waits any longer, and extensions are taken back.
func (l *loop) handleWritten(upTo uint64, failed bool) {
	all, n := l.storing.answers, 0
	for n < len(all) && (failed || all[n].number <= upTo) {
		n++
	}
	l.storing.answers = append([]unwritten(nil), all[n:]...)
	if failed {
		l.takeBack(all)
	}
	for i := range n {
		l.toSession(&all[i].message)
	}
	l.answerWaiters()
	for i := range l.slots {
		if s := l.slots[i].session; s != nil && s.pause == untilWritten && s.state == open {
			l.resume(s)
			l.touch(s)
		}
	}
}
