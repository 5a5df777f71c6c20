package loop

import (
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// ErrStopped says that the server has stopped serving.
var ErrStopped = errors.New("the server has stopped")

var errLoad = errors.New("a loop could not take over its keys")

const (
	// lostLeaderTimeout is how long a session that is due an L waits for the address of
	// the new leader. An election nearly always takes less.
	lostLeaderTimeout = 2 * time.Second

	// movedTimeout is how long a session waits for that address before it gets
	// E no_leader. When the lead is handed over, the new leader is known within
	// milliseconds.
	movedTimeout = 150 * time.Millisecond

	// loadsPerTurn is how many holds a new leader's loop loads in one turn: below a millisecond.
	loadsPerTurn = 1024

	// redirectsPerTurn is how many sessions a former leader's loop ends in one turn.
	redirectsPerTurn = 32
)

// leadership is shared by the loops of a node.
type leadership struct {
	changing     sync.Mutex    // one change of the lead at a time
	epoch        atomic.Uint64 // of our lead; 0 when another node leads, or none
	deposed      chan struct{} // closed when every loop has given up the former lead; nil: there was none
	steppingDown atomic.Int32  // loops that have not yet
}

// doubt says whether unanswered requests of a session may have been executed, after
// the lead was lost.
type doubt uint8

const (
	noDoubt   doubt = iota
	undone          // some were certainly not executed
	maybeDone       // some may have been executed
)

func doubtOf(o shard.Outcome) doubt {
	if o == shard.MaybeDone {
		return maybeDone
	}
	return undone
}

// Lead makes this node serve: each loop takes over the keys of its shard, with
// leases from now, and then all of them take requests. It returns when they do.
// Turns of the epoch may be submitted before it returns. It waits until the loops
// have given up the lead before. After an error, too, the lead has to be deposed.
// state is not used after it returned.
func (srv *Server) Lead(epoch uint64, state replica.State) error {
	srv.leadership.changing.Lock()
	defer srv.leadership.changing.Unlock()
	if srv.leadership.deposed != nil {
		select {
		case <-srv.leadership.deposed:
		case <-srv.stopped:
			return ErrStopped
		}
	}
	parts := make([][]shard.Restored, len(srv.loops))
	for h := range state.Keys {
		r := shard.Restored{Keys: []byte(h.Key), Token: h.Token, Lease: h.Lease, Elapsed: h.Elapsed, Terms: h.Terms}
		dst := srv.address(&message{}, r.Keys)
		parts[dst] = append(parts[dst], r)
	}
	srv.budgets.Tokens.Reset(state.Counter)
	defer srv.leadership.epoch.Store(epoch)
	var pausedUntil lease.Instant
	if state.Pause > 0 {
		pausedUntil = srv.clock().Add(state.Pause)
	}
	srv.pausedUntil.Store(int64(pausedUntil))
	// Every shard decides before another sends it mail, and has all its keys before any loop asks it.
	err := srv.onEveryLoop(func(l *loop) {
		l.member.begin(epoch)
		l.shard.Pause(pausedUntil, math.MaxInt64) // any known hold may have had an unknown successor
	})
	for from := 0; err == nil && slices.ContainsFunc(parts, func(p []shard.Restored) bool { return len(p) > from }); from += loadsPerTurn {
		err = srv.onEveryLoop(func(l *loop) {
			holds := parts[l.idx]
			l.member.load(holds[min(from, len(holds)):min(from+loadsPerTurn, len(holds))])
		})
	}
	if err != nil {
		return err
	}
	return srv.onEveryLoop(func(l *loop) { l.member.epoch = epoch })
}

// load takes holds over into our shard. Their leases go on from the beginning of this leadership.
func (m *member) load(holds []shard.Restored) {
	l := m.loop
	for i := range holds {
		l.shard.Restore(m.decidesSince, &holds[i])
		l.shard.Deliver(l.now)
	}
	m.submit()
}

// begin makes our shard, which is empty, decide.
func (m *member) begin(epoch uint64) {
	l := m.loop
	m.deciding, m.decidesSince, m.leader = epoch, l.now, ""
	for i := range l.slots { // sessions of the lead before: this node cannot name itself as the leader
		if s := l.slots[i].session; s != nil && s.state == ending {
			if s.doubt == maybeDone {
				l.enter(s, closed)
			}
			s.doubt = noDoubt
		}
	}
	m.markEndingDirty()
}

// Depose ends the lead of an epoch: requests that are not confirmed get no answer,
// the shards are emptied, and every session ends with the address of the leader. It
// returns before that has happened, but waits for a Lead under way. An epoch that is
// over is ignored.
func (srv *Server) Depose(epoch uint64, d replica.Deposed) {
	srv.leadership.changing.Lock()
	defer srv.leadership.changing.Unlock()
	if srv.leadership.epoch.Load() != epoch {
		return
	}
	srv.leadership.epoch.Store(0)
	srv.pausedUntil.Store(0)
	srv.leadership.deposed = make(chan struct{})
	srv.leadership.steppingDown.Store(int32(len(srv.loops)))
	for _, l := range srv.loops {
		l.do(func() { l.member.stepDown(d) })
	}
}

// Follow names the client address of the leader, when that is another node; empty
// when none is known.
func (srv *Server) Follow(leader string) {
	for _, l := range srv.loops {
		l.do(func() { l.member.follow(leader) })
	}
}

// Leading returns the epoch that this node leads with; 0 if it does not lead, or is
// not a node of a cluster.
func (srv *Server) Leading() uint64 { return srv.leadership.epoch.Load() }

// onEveryLoop runs f on every loop and returns when all have done it.
func (srv *Server) onEveryLoop(f func(*loop)) error {
	done := make(chan error, len(srv.loops))
	for _, l := range srv.loops {
		if !l.do(func() {
			err := errLoad // unless f returns
			defer func() { done <- err }()
			f(l)
			err = nil
		}) {
			return ErrStopped
		}
	}
	var all error
	for range srv.loops {
		select {
		case err := <-done:
			all = errors.Join(all, err)
		case <-srv.stopped:
			return ErrStopped
		}
	}
	return all
}

// stepDown is the first half of losing the lead, on each loop. Withheld answers go to
// their sessions as MaybeDone if the log may still commit them, and else as
// Undone. Then the shard is emptied, and every loop gets a message. Requests that arrive
// later are answered Undone.
//
// Mailboxes keep the order. So when a loop knows that all have given up, it has
// received every MaybeDone.
func (m *member) stepDown(d replica.Deposed) {
	m.postConfirmed()
	l := m.loop
	l.answerWaiters()
	l.shard.DismissAll(codec.TagFailsPerRequest) // a last frame speaks for the other waiters
	l.answerWaiters()
	m.epoch, m.deciding, m.leader, m.leaderSlot, m.steppingDown = 0, 0, d.Leader, l.srv.leaderSlot(), true
	var proposed uint64
	if l.idx < len(d.Proposed) {
		proposed = d.Proposed[l.idx]
	}
	for m.turns.Len() > 0 {
		t := m.turns.Pop()
		m.postUnconfirmed(t.answers, t.seq <= proposed)
	}
	m.postUnconfirmed(m.takeAnswers(), false)
	m.needsProof = false
	l.shard.Abandon(l.now)
	for _, to := range l.srv.loops {
		b := newBatch()
		b.to = to
		b.add(&message{kind: loopSteppedDown})
		m.post(b)
	}
}

// postUnconfirmed sends answers that the log has not confirmed. maybe says whether it
// may still commit them.
func (m *member) postUnconfirmed(answers *batch, maybe bool) {
	for b := answers; b != nil; b = b.next {
		for i := range b.msgs {
			switch answer := &b.msgs[i]; {
			case answer.outcome == shard.Parked: // the end of the wait follows
			case maybe && slices.Contains([]shard.Outcome{shard.Granted, shard.Released, shard.Extended, shard.Cancelled}, answer.outcome):
				answer.outcome = shard.MaybeDone
			default:
				answer.outcome = shard.Undone
			}
		}
	}
	m.post(answers)
}

// handleSteppedDown is the second half: another loop, or this one, has given up its
// shard. When all have, it is known of each session whether a request of it may have
// been executed, and those end whose protocol has no errors per request.
func (m *member) handleSteppedDown() {
	l := m.loop
	if m.steppedDown++; m.steppedDown < len(l.srv.loops) {
		return
	}
	m.steppedDown, m.steppingDown = 0, false
	m.lostUntil = l.now.Add(m.timeouts.lost)
	m.redirectSessions(0)
}

// redirectSessions sends the sessions from a slot on to the next leader, a piece in each turn.
func (m *member) redirectSessions(from int) {
	l := m.loop
	to := min(from+redirectsPerTurn, len(l.slots))
	for _, slot := range l.slots[from:to] {
		switch s := slot.session; {
		case s == nil:
		case s.state == ending:
			l.markDirty(s)
		case s.parser.FailsPerRequest():
			m.announceLeader(s)
		case s.isOpen() || s.state == halfClosed:
			l.endSession(s, EndMoved)
		}
	}
	if to < len(l.slots) {
		l.do(func() { m.redirectSessions(to) })
		return
	}
	if l.srv.leadership.steppingDown.Add(-1) == 0 {
		close(l.srv.leadership.deposed)
	}
}

// follow stores the address of the leader, and names the leader to every client.
func (m *member) follow(leader string) {
	if slot := m.loop.srv.leaderSlot(); leader != m.leader || slot != m.leaderSlot {
		m.leader, m.leaderSlot = leader, slot
		for i := range m.loop.slots {
			if s := m.loop.slots[i].session; s != nil {
				m.announceLeader(s)
			}
		}
	}
	m.markEndingDirty()
}

func (srv *Server) leaderSlot() uint8 {
	if slots, ok := srv.cfg.Replica.(replica.Slots); ok {
		return slots.LeaderSlot()
	}
	return codec.NoSlot
}

// markEndingDirty has the sessions looked at that may wait for news of the lead.
func (m *member) markEndingDirty() {
	for i := range m.loop.slots {
		if s := m.loop.slots[i].session; s != nil && s.state == ending {
			m.loop.markDirty(s)
		}
	}
}

// resolveLastFrame reports whether the last frame of an ending session is known, and sets
// s.end accordingly. After the lead was lost that depends on all shards, and on the
// address of the new leader, which is waited for.
func (m *member) resolveLastFrame(s *session) bool {
	if m == nil || !endings[s.endReason].undone && s.endReason != EndLeadershipLost {
		return true
	}
	if m.steppingDown || m.deciding != 0 && s.doubt != noDoubt && s.since > m.decidesSince { // the session ended during this lead, and another loop has already given it up
		return false
	}
	if s.doubt == maybeDone {
		s.endReason = EndLeadershipLost
	}
	if s.endReason == EndNotActive || m.leader != "" {
		return true
	}
	l := m.loop
	until := min(s.since.Add(closingTimeout), m.lostUntil)
	if s.endReason == EndMoved {
		until = s.since.Add(m.timeouts.moved)
	}
	switch {
	case l.now < until && m.deciding == 0:
		l.setDeadline(s, until)
		return false
	case s.endReason == EndMoved:
		s.endReason = EndNoLeader
		return true
	}
	l.enter(s, closed) // without the address an L says nothing
	return false
}
