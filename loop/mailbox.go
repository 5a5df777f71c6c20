package loop

import (
	"sync"
	"sync/atomic"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/internal/invariants"
	"ticketing.example/shard"
)

// messageKind says what a message is about. A shard answers the tasks up to operatorRelease.
type messageKind uint8

const (
	fromClient      messageKind = iota // a request, as its Verb says
	findToken                          // a release that has failed: does its token hold one of the keys?
	operatorRelease                    // a release for an operator (locks.go)
	waitResult                         // the outcome of an attempt that was parked
	diskResult                         // the outcome of a request that waited for the disk (diskqueue.go)
	removeWaiters                      // to a shard: the session has ended, remove its waiters (§3.7)
	dismissWaiters                     // the same, and answer each with Undone
	grantUnsent                        // to a shard: release this grant, whose client never got it (§3.10)
	loopSteppedDown                    // to a loop: the shard of another loop is empty, because the lead was lost
)

// permitKind is what a request in flight has taken of the budgets (§7). Its first answer returns it.
type permitKind uint8

const (
	noPermit permitKind = iota
	acquirePermit
	releasePermit
	permitKinds
)

// message is a request on its way to the shard of its first key, and the answer on its
// way back. A grant fills in the Token. In a batch, Keys are in its arena.
type message struct {
	codec.Command
	client     replica.Client
	session    shard.Session
	hash       uint64 // of the first key
	connection uint32 // its number
	kind       messageKind
	permit     permitKind
	outcome    shard.Outcome // 0: a request that is not decided
}

func (m *message) key() []byte { return m.Keys[:m.FirstKey] }

// set returns the keys of a request if there are several, and else nil.
func (m *message) set() []byte {
	if len(m.Keys) == int(m.FirstKey) {
		return nil
	}
	return m.Keys
}

// batch is the messages that one loop sends another loop at a time.
type batch struct {
	next      *batch // in a mailbox, or in a turn that is withheld
	to        *loop  // withheld: the loop that gets it
	msgs      []message
	arena     []byte
	shardMail []shard.Mail
	task      func() // in a mailbox of tasks: all there is
}

// batches are used again, so that messages allocate nothing in steady state.
var batches = sync.Pool{New: func() any { return new(batch) }}

// maxRetainedMessages is how large a batch may be to be used again: the memory of a burst
// is not kept.
const maxRetainedMessages = 4096

func newBatch() *batch { return batches.Get().(*batch) }

// free gives the batch back. Its keys are gone then.
func (b *batch) free() {
	if cap(b.msgs) > maxRetainedMessages {
		return
	}
	*b = batch{msgs: b.msgs[:0], arena: b.arena[:0], shardMail: b.shardMail[:0]}
	batches.Put(b)
}

// add appends m with a copy of its keys.
func (b *batch) add(m *message) {
	at := len(b.arena)
	b.msgs, b.arena = append(b.msgs, *m), append(b.arena, m.Keys...)
	b.msgs[len(b.msgs)-1].Keys = b.arena[at:]
}

// mailbox is where a loop receives batches. Any goroutine may push.
type mailbox struct{ head atomic.Pointer[batch] }

// push reports whether the mailbox was empty: only then the loop must be woken.
func (m *mailbox) push(b *batch) (first bool) {
	for {
		old := m.head.Load()
		b.next = old
		if m.head.CompareAndSwap(old, b) {
			return old == nil
		}
	}
}

func (m *mailbox) empty() bool { return m.head.Load() == nil }

// takeAll returns all batches, the one that was pushed first at the front.
func (m *mailbox) takeAll() *batch {
	var list *batch
	for b := m.head.Swap(nil); b != nil; {
		next := b.next
		b.next = list
		list, b = b, next
	}
	return list
}

// send gives b to a loop. One of our thread takes it in this turn.
func (l *loop) send(to *loop, b *batch) {
	first := to.mail.push(b)
	if t := l.thread.Load(); t.runs[to.idx] {
		t.addToTurn(to, l.now)
	} else if first {
		to.wake()
	}
}

// localLoop returns a loop if l may call it instead of sending it a message, and else nil. That
// needs the same thread, and no earlier message that the call would overtake.
func (l *loop) localLoop(dst int) *loop {
	if dst == l.idx {
		return l
	}
	return l.otherLocalLoop(dst)
}

func (l *loop) otherLocalLoop(dst int) *loop {
	t, to := l.thread.Load(), l.srv.loops[dst]
	if !t.runs[dst] || l.outboxes[dst] != nil || to.receiving || !to.mail.empty() {
		return nil
	}
	t.addToTurn(to, l.now)
	return to
}

// outbox returns the batch that gathers messages for another loop.
func (l *loop) outbox(dst int) *batch {
	b := l.outboxes[dst]
	if b == nil {
		b = newBatch()
		l.outboxes[dst] = b
		l.outgoing = append(l.outgoing, dst)
	}
	return b
}

// postOutboxes sends the messages that have gathered: all, or those for loops of our thread.
func (l *loop) postOutboxes(all bool) {
	left := l.outgoing[:0]
	for _, dst := range l.outgoing {
		if all || l.thread.Load().runs[dst] {
			l.send(l.srv.loops[dst], l.outboxes[dst])
			l.outboxes[dst] = nil
		} else {
			left = append(left, dst)
		}
	}
	l.outgoing = left
}

// postShardMail sends the mail of our shard now, ahead of the outboxes and of all replies (shard.Mail).
func (l *loop) postShardMail() {
	for mail := l.shard.TakeMail(); len(mail) > 0; {
		if invariants.Debug {
			l.checkShardMail()
		}
		b, to, others := newBatch(), mail[0].To, mail[:0]
		for _, m := range mail {
			if m.To == to {
				b.shardMail = append(b.shardMail, m)
			} else {
				others = append(others, m)
			}
		}
		l.send(l.srv.loops[to], b)
		mail = others
	}
}
