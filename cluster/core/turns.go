package core

import (
	"encoding/binary"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/invariants"
)

// Submit takes a turn. It is confirmed, or a Depose comes first; a turn of an
// epoch that is over is dropped. Its records are read until the next Ready.
func (c *Core) Submit(t replica.Turn) {
	if c.role != Leading || t.Epoch != c.epoch {
		c.counts.Dropped++
		return
	}
	if invariants.Debug {
		invariants.Assert(t.Seq > c.turns.submitted[t.Loop], "the turns of a loop are submitted in order")
		c.turns.submitted[t.Loop] = t.Seq
	}
	c.turns.queue = append(c.turns.queue, t)
}

// batch is the turns of one pass, or a part of them, on their way: in the order
// of the queue, entries and reads alike.
type batch struct {
	seq  uint64   // of the entry, or of the read index
	read bool     // it is a read index
	done bool     // the entry is applied, the read is proved
	upTo []uint64 // by loop: the last turn in it; 0: none

	clock time.Duration // of the entry
	began time.Duration // when the entry was proposed, on this process's clock
}

// turns is the queue of one epoch: what was submitted and not proposed, and
// what was proposed and not confirmed.
type turns struct {
	queue []replica.Turn
	ring  []batch // a ring of batches; its length is a power of two
	head  int     // count of batches ever taken out
	tail  int     // count of batches ever put in

	seq        uint64   // of the last entry proposed, since the start of the process
	appliedSeq uint64   // of the last of them that was applied
	readSeq    uint64   // of the last read index asked for
	proposed   []uint64 // by loop: the last turn that was ever in an entry
	toConfirm  []uint64 // by loop: the last turn confirmed, of which the server is not told yet; 0: none

	clockLimit time.Duration // the clock stands still here until the core has told the server of the entries in confirm

	entry []byte // reused after each proposal: raft copies what it is given (TestRaftCopiesWhatIsProposed)

	submitted, notified []uint64 // only in debug builds; by loop: the last turn submitted, and in a NoticeConfirm
}

func (q *turns) init(loops int) {
	q.proposed = make([]uint64, loops)
	q.toConfirm = make([]uint64, loops)
	if invariants.Debug {
		q.submitted, q.notified = make([]uint64, loops), make([]uint64, loops)
	}
	q.clockLimit = forever
	q.ring = make([]batch, 64)
	for i := range q.ring {
		q.ring[i].upTo = make([]uint64, loops)
	}
}

func (q *turns) unconfirmed() int { return q.tail - q.head }

func (q *turns) at(i int) *batch { return &q.ring[i&(len(q.ring)-1)] }

// push makes room for a batch at the end.
func (q *turns) push() *batch {
	if q.tail-q.head == len(q.ring) {
		ring := make([]batch, 2*len(q.ring))
		for i := range ring {
			ring[i].upTo = make([]uint64, len(q.proposed))
		}
		for i := q.head; i < q.tail; i++ {
			ring[i&(len(ring)-1)] = *q.at(i)
		}
		q.ring = ring
	}
	b := q.at(q.tail)
	q.tail++
	clear(b.upTo)
	*b = batch{upTo: b.upTo}
	return b
}

// propose makes the queue entries and reads: one entry for all turns of the
// pass, unless it grows beyond maxEntry; one read index if no turn has records.
func (c *Core) propose() {
	q := &c.turns
	if !c.mayPropose() {
		return
	}
	if len(q.queue) == 0 && c.clockEntryDue() {
		q.entry = state.EncodeBatch(q.entry[:0], c.header(q.seq+1))
		if c.proposeEntry() == nil {
			c.depose()
		}
		return
	}
	rest := q.queue
	for len(rest) > 0 {
		n := c.proposeSome(rest)
		if n == 0 {
			c.depose() // the rest of the queue was never proposed
			return
		}
		rest = rest[n:]
	}
	clear(q.queue)
	q.queue = q.queue[:0]
}

// mayPropose reports whether this node proposes now. While it doubts its lead, it does not: each write
// to a slow disk would be a reason for the next doubt, and nothing would ever be confirmed.
func (c *Core) mayPropose() bool {
	return c.role == Leading && (c.transfer.to == 0 || c.inMargin()) && c.verifySeq == 0
}

func (c *Core) header(seq uint64) state.Header {
	return state.Header{Proposer: c.id, Boot: c.boot, Seq: seq, Clock: c.clock.reading}
}

// proposeEntry proposes the entry in the buffer, and returns its batch, or nil if
// raft dropped it.
func (c *Core) proposeEntry() *batch {
	q := &c.turns
	if invariants.Debug {
		invariants.Assert(c.isLeader && c.term == c.leadTerm, "decisions are proposed in the term that made them")
	}
	state.Seal(q.entry)
	if c.raft.Propose(q.entry) != nil {
		return nil
	}
	c.clock.lastEntryTick = c.ticks
	q.seq++
	b := q.push()
	b.seq, b.clock, b.began = q.seq, c.clock.reading, c.clock.now
	return b
}

// proposeSome makes one batch of the first n turns, n at least 1, or returns 0
// if raft dropped it.
func (c *Core) proposeSome(queue []replica.Turn) (n int) {
	q := &c.turns
	q.entry = state.EncodeBatch(q.entry[:0], c.header(q.seq+1))
	size, reads := len(q.entry), false
	for n < len(queue) && len(q.entry) < maxEntry {
		q.entry = append(q.entry, queue[n].Records...)
		reads = reads || queue[n].Read
		n++
	}
	records := len(q.entry) > size
	var b *batch
	if !records {
		b = q.push()
	} else if b = c.proposeEntry(); b == nil {
		return 0
	}
	for i := range queue[:n] {
		b.upTo[queue[i].Loop] = queue[i].Seq
	}
	switch {
	case records:
		for loop, seq := range b.upTo {
			q.proposed[loop] = max(q.proposed[loop], seq)
		}
		c.counts.Proposals++
		c.counts.Turns += uint64(n)
	case reads:
		q.readSeq++
		b.seq, b.read = q.readSeq, true
		c.raft.ReadIndex(binary.BigEndian.AppendUint64(nil, q.readSeq))
		c.counts.Reads++
	default:
		b.read, b.done = true, true // it only keeps its place
		q.popDone()
	}
	return n
}

// firstEntry returns the first entry that is not confirmed, or nil.
func (q *turns) firstEntry() *batch {
	for i := q.head; i < q.tail; i++ {
		if b := q.at(i); !b.read {
			return b
		}
	}
	return nil
}

// completeEntry takes note that an own entry has been applied. Everything before it is
// confirmed with it: a majority accepted it after all that was decided. It
// reports false if another entry was due.
func (q *turns) completeEntry(seq uint64) bool {
	q.appliedSeq = seq
	for q.head < q.tail {
		b := q.at(q.head)
		if !b.read && b.seq != seq {
			return false
		}
		q.pop(b)
		if !b.read {
			q.popDone()
			return true
		}
	}
	return false
}

// completeReads notes that this node still led after this read index was asked for. That proves all earlier ones too.
func (q *turns) completeReads(seq uint64) {
	for i := q.head; i < q.tail; i++ {
		if b := q.at(i); b.read && b.seq <= seq {
			b.done = true
		}
	}
	q.popDone()
}

func (q *turns) popDone() {
	for q.head < q.tail && q.at(q.head).done {
		q.pop(q.at(q.head))
	}
}

// pop takes the first batch out and confirms it.
func (q *turns) pop(b *batch) {
	if invariants.Debug {
		invariants.Assert(b == q.at(q.head), "batches are confirmed in order")
		invariants.Assert(b.read || b.seq == q.appliedSeq, "an entry is confirmed when it is applied")
		invariants.Assert(!b.read || b.done || q.firstEntry() != nil && q.firstEntry().seq == q.appliedSeq, "a read is confirmed by its proof, or by a later entry")
	}
	for loop, seq := range b.upTo {
		q.toConfirm[loop] = max(q.toConfirm[loop], seq)
	}
	if !b.read {
		q.clockLimit = min(q.clockLimit, b.clock+state.AgreeWithin)
	}
	q.head++
}

// reset forgets everything that is not confirmed, and returns how many turns
// were never proposed.
func (q *turns) reset() (dropped int) {
	dropped = len(q.queue)
	clear(q.queue)
	clear(q.toConfirm)
	q.clockLimit = forever
	q.queue = q.queue[:0]
	q.head = q.tail
	return dropped
}
