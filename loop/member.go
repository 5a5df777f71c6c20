package loop

import (
	"fmt"
	"sync/atomic"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/internal/invariants"
	"ticketing.example/internal/queue"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// member is the part of a loop in a cluster. On a single node it is nil, and its
// methods do nothing. To understand a single node, skip this type.
//
// A decision of the leader's shard is valid only when the log has committed it. So the
// answers are withheld on the shard's loop, and go to their sessions when their turn is
// confirmed. leadership.go handles the answers of a lead that is lost before that.
type member struct {
	loop *loop

	epoch      uint64       // of the lead under which requests are taken; 0: this node does not lead
	deciding   uint64       // of the lead under which the shard decides; set before epoch, on every loop first
	leader     string       // client address of the leader, when that is another node; empty: not known
	leaderSlot uint8        // the same for protocol 3
	gate       replica.Gate // nil: the log takes no extended records

	decidesSince lease.Instant // when deciding was set

	// Withheld.
	answers    []*batch                 // of this turn, by loop; nil when there are none
	needsProof bool                     // of this turn: an answer needs proof that this node leads
	seq        uint64                   // of the turn submitted last
	turns      queue.Queue[pendingTurn] // submitted and not confirmed
	spare      [][]byte                 // memory for records

	// After the lead was lost.
	steppingDown bool          // this loop has given up its shard, and not all others have
	steppedDown  int           // loops that have given up theirs
	lostUntil    lease.Instant // the end of waits.lost
	timeouts     leaderTimeouts

	// Any goroutine.
	confirmed        atomic.Uint64 // turns up to this one are confirmed
	confirmedChanged atomic.Bool   // confirmed has changed since the loop looked at it
}

// leaderTimeouts says how long an M and an L wait for the address of the leader.
type leaderTimeouts struct{ moved, lost time.Duration }

// pendingTurn is a turn whose answers are withheld.
type pendingTurn struct {
	seq     uint64
	grants  uint64 // of the shard, at the end of the turn
	answers *batch // linked by next
	records []byte // the log's until the turn is confirmed
}

// keptRecordBuffers is how many buffers of records a loop keeps for use again.
const keptRecordBuffers = 64

func newMember(l *loop) *member {
	if l.srv.cfg.Replica == nil {
		return nil
	}
	gate, _ := l.srv.cfg.Replica.(replica.Gate)
	return &member{loop: l, gate: gate, leaderSlot: codec.NoSlot, answers: make([]*batch, l.srv.cfg.Loops), lostUntil: lease.Never, timeouts: leaderTimeouts{movedTimeout, lostLeaderTimeout}}
}

// leads reports whether requests are taken.
func (m *member) leads() bool { return m == nil || m.epoch != 0 }

// decides reports whether the shard decides. It begins before requests are taken.
func (m *member) decides() bool { return m == nil || m.deciding != 0 }

// withholds reports whether answers wait for the log.
func (m *member) withholds() bool { return m != nil }

// hasExtendedRecords reports whether key sets and shared holds can be recorded.
func (m *member) hasExtendedRecords() bool {
	return m == nil || m.gate != nil && m.gate.ExtendedRecords()
}

// mixesLimits reports whether a grant beside another limit can be recorded.
func (m *member) mixesLimits() bool {
	if m == nil {
		return true
	}
	gate, ok := m.gate.(replica.MixingGate)
	return ok && gate.MixedLimits()
}

// withhold keeps an answer of our shard until the log confirms it, and reports
// whether it did.
func (m *member) withhold(answer *message) bool {
	if m == nil || m.deciding == 0 {
		return false
	}
	home := answer.session.Loop
	if m.answers[home] == nil {
		m.answers[home] = newBatch()
		m.answers[home].to = m.loop.srv.loops[home]
	}
	m.answers[home].add(answer)
	switch answer.outcome {
	case shard.TimedOut, shard.NotHeld, shard.OtherKeys, shard.Cancelled, shard.Inspected, shard.AboveMaxHold:
		m.needsProof = true
	}
	return true
}

// takeAnswers returns the answers that this turn has withheld.
func (m *member) takeAnswers() (all *batch) {
	for i, b := range m.answers {
		if b != nil {
			b.next, all = all, b
			m.answers[i] = nil
		}
	}
	return all
}

// submit gives the decisions of this turn to the log. Only then do other shards hear of
// them, so that their records come later in the log.
func (m *member) submit() {
	if m != nil {
		m.submitTurn()
		m.loop.postShardMail()
	}
}

func (m *member) submitTurn() {
	l := m.loop
	answers := m.takeAnswers()
	if answers == nil && len(l.shard.Records()) == 0 {
		return
	}
	if invariants.Debug {
		m.checkTurn()
	}
	var next []byte
	if n := len(m.spare); n > 0 {
		next = m.spare[n-1]
		m.spare = m.spare[:n-1]
	}
	m.seq++
	t := pendingTurn{m.seq, l.shard.Grants(), answers, l.shard.TakeRecords(next)}
	m.turns.Push(t)
	proof := m.needsProof
	m.needsProof = false
	l.srv.cfg.Replica.Submit(replica.Turn{Loop: l.idx, Seq: t.seq, Epoch: m.deciding, Records: t.records, Read: proof})
}

// Confirm says that the turns of a loop up to seq are committed, and where they
// asked for it, that this node led after they were submitted. It is cheap, and any
// goroutine may call it.
func (srv *Server) Confirm(loop int, seq uint64) {
	l := srv.loops[loop]
	for {
		old := l.member.confirmed.Load()
		if seq <= old {
			return
		}
		if l.member.confirmed.CompareAndSwap(old, seq) {
			break
		}
	}
	if !l.member.confirmedChanged.Swap(true) {
		srv.stopping.RLock()
		defer srv.stopping.RUnlock()
		if !srv.isStopped() {
			l.wake()
		}
	}
}

// postConfirmed starts the leases that were confirmed and sends the answers to their
// sessions. The clock is read again: the turn may have begun before the commit, and
// a lease that starts before it ends early.
func (m *member) postConfirmed() {
	if m == nil || !m.confirmedChanged.Load() {
		return
	}
	m.confirmedChanged.Store(false)
	upTo := m.confirmed.Load()
	if invariants.Debug {
		m.checkConfirmed(upTo)
	}
	confirmed := 0
	for confirmed < m.turns.Len() && m.turns.At(confirmed).seq <= upTo {
		confirmed++
	}
	if confirmed == 0 {
		return
	}
	l := m.loop
	l.now = l.srv.clock()
	l.shard.Confirm(l.now, m.turns.At(confirmed-1).grants)
	for range confirmed {
		t := m.turns.Pop()
		m.post(t.answers)
		if cap(t.records) > 0 && len(m.spare) < keptRecordBuffers {
			m.spare = append(m.spare, t.records)
		}
	}
}

// post sends withheld answers to the loops of their sessions.
func (m *member) post(answers *batch) {
	for b := answers; b != nil; {
		next := b.next
		m.loop.send(b.to, b)
		b = next
	}
}

// announceLeader sends a client of a follower the address of the leader, so that the
// client connects there before its first request (§9).
func (m *member) announceLeader(s *session) {
	if m == nil || m.epoch != 0 || m.steppingDown || m.leader == "" || !s.isOpen() {
		return
	}
	var frame [codec.MaxFrame + 1]byte
	m.loop.sendNotice(s, s.parser.AppendLeader(frame[:0], m.leader, m.leaderSlot))
}

// failNode ends the node after a panic, and reports whether this is a node of a
// cluster. The shard may be changed by half, with or without a record of it. The
// other nodes have a sound copy, so this node ends as in a crash:
// the loop stops, nothing more is submitted or sent, and Serve returns.
func (m *member) failNode(panicked any, stack string) bool {
	if m == nil {
		return false
	}
	l := m.loop
	l.thread.Load().broken = true
	l.srv.log.Error("panic while deciding; the node stops", "loop", l.idx, "panic", panicked, "stack", stack)
	err := fmt.Errorf("internal error: loop %d panicked while it decided: %v; this node exits as in a crash, because it "+
		"does not know which locks it holds, and the other nodes go on: start it again, and report the stack in the log", l.idx, panicked)
	l.srv.fail(err)
	return true
}
