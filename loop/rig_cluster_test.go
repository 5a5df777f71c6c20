package loop

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/internal/replica"
)

// This file has the helpers that run a server as a cluster member, with a fake in place of Raft.

// otherLeader is the address that tests announce as the leader's. Nothing dials it.
const otherLeader = "10.0.0.2:7654"

// startFollower runs a cluster member that does not lead and knows no leader. Its log commits only when the test says
// so.
func startFollower(t testing.TB, loops int, change func(*Config)) (*Server, *fakeRaftLog) {
	t.Helper()
	r := &fakeRaftLog{t: t, turns: make([][]replica.Turn, loops), records: make([][]string, loops), confirmed: make([]uint64, loops)}
	r.srv = startServer(t, func(c *Config) {
		c.Loops, c.MaxKeys, c.Replica = loops, ClusterMaxKeys, r
		if change != nil {
			change(c)
		}
	})
	t.Cleanup(r.confirmFromNowOn) // the drain waits for confirmations
	return r.srv, r
}

// startLeader is like startFollower, but the member leads in epoch 1. No key is held, and the first token is 1.
func startLeader(t testing.TB, loops int, change func(*Config)) (*Server, *fakeRaftLog) {
	t.Helper()
	srv, r := startFollower(t, loops, change)
	mustLead(t, srv, 1, 0)
	return srv, r
}

// mustLead makes srv the leader of an epoch, with these holds. counter is the last token that was issued.
func mustLead(t testing.TB, srv *Server, epoch, counter uint64, held ...replica.Held) {
	t.Helper()
	if err := srv.Lead(epoch, replica.State{Counter: counter, Keys: slices.Values(held)}); err != nil {
		t.Fatalf("Lead: %v", err)
	}
}

// lengthenLeaderTimeouts makes sessions wait for the next leader's address for closingTimeout, so that a test has time
// to announce it.
func lengthenLeaderTimeouts(srv *Server) {
	for _, l := range srv.loops {
		runOnLoop(l, func() bool { l.member.timeouts = leaderTimeouts{closingTimeout, closingTimeout}; return true })
	}
}

// fakeRaftLog stands in for the replicated log. It records the turns that loops submit, and confirms them when the test
// says so.
type fakeRaftLog struct {
	t   testing.TB
	srv *Server

	mu          sync.Mutex
	turns       [][]replica.Turn // all submitted turns of each loop
	records     [][]string       // the records as text, indexed by loop and turn
	confirmed   []uint64         // the last confirmed turn of each loop
	autoConfirm bool             // confirm at once

}

func (r *fakeRaftLog) Slot() uint8 { return 1 }

func (r *fakeRaftLog) LeaderSlot() uint8 { return 2 }

func (r *fakeRaftLog) Submit(t replica.Turn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var text string
	for b := t.Records; len(b) > 0; {
		rec, n, ok := replica.ParseRecord(b)
		if !ok {
			r.t.Errorf("no record: %q", b)
			return
		}
		text += fmt.Sprintf("%c %s %d;", rec.Kind, rec.Key, rec.Token)
		b = b[n:]
	}
	if n := len(r.turns[t.Loop]); t.Seq != uint64(n+1) {
		r.t.Errorf("loop %d: turn %d behind %d", t.Loop, t.Seq, n)
	}
	r.turns[t.Loop] = append(r.turns[t.Loop], t)
	r.records[t.Loop] = append(r.records[t.Loop], text)
	if r.autoConfirm {
		r.confirmed[t.Loop] = t.Seq
		go r.srv.Confirm(t.Loop, t.Seq)
	}
}

// submittedTurns returns one string for each turn of l. It has "kind key token;" for each record, such as "g k 1;" for
// a grant.
func (r *fakeRaftLog) submittedTurns(l *loop) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]string(nil), r.records[l.idx]...)
}

// countRecords returns how many records of a kind were submitted.
func (r *fakeRaftLog) countRecords(kind byte) (n int) {
	for _, l := range r.srv.loops {
		n += strings.Count(";"+strings.Join(r.submittedTurns(l), ""), ";"+string(kind)+" ")
	}
	return n
}

// lastTurn returns the last turn that l has submitted, or the zero Turn.
func (r *fakeRaftLog) lastTurn(l *loop) replica.Turn {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := len(r.turns[l.idx]); n > 0 {
		return r.turns[l.idx][n-1]
	}
	return replica.Turn{}
}

// awaitTurns waits until l has submitted n turns in all, and returns the last.
func (r *fakeRaftLog) awaitTurns(l *loop, n int) replica.Turn {
	r.t.Helper()
	awaitTrue(r.t, fmt.Sprintf("loop %d submits turn %d", l.idx, n), func() bool { return len(r.submittedTurns(l)) >= n })
	return r.lastTurn(l)
}

// confirmLoop confirms all that l has submitted.
func (r *fakeRaftLog) confirmLoop(l *loop) {
	seq := r.lastTurn(l).Seq
	r.mu.Lock()
	r.confirmed[l.idx] = seq
	r.mu.Unlock()
	r.srv.Confirm(l.idx, seq)
}

// confirmSubmitted confirms what all loops have submitted so far, and nothing later.
func (r *fakeRaftLog) confirmSubmitted() {
	for _, l := range r.srv.loops {
		r.confirmLoop(l)
	}
}

// confirmFromNowOn confirms all submitted turns, and each later one as it is submitted.
func (r *fakeRaftLog) confirmFromNowOn() {
	r.mu.Lock()
	r.autoConfirm = true
	r.mu.Unlock()
	for _, l := range r.srv.loops {
		r.confirmLoop(l)
	}
}

// withPendingProposed returns an argument for Depose: all unconfirmed turns were proposed, so they may still commit.
// leader is the next leader's address, or "" if unknown.
func (r *fakeRaftLog) withPendingProposed(leader string) replica.Deposed {
	d := replica.Deposed{Leader: leader}
	for _, l := range r.srv.loops {
		d.Proposed = append(d.Proposed, r.lastTurn(l).Seq)
	}
	return d
}

// withPendingDropped is like withPendingProposed, but no unconfirmed turn was proposed, so none can commit.
func (r *fakeRaftLog) withPendingDropped(leader string) replica.Deposed {
	r.mu.Lock()
	defer r.mu.Unlock()
	return replica.Deposed{Leader: leader, Proposed: append([]uint64(nil), r.confirmed...)}
}

// leaderRig is a leader for tests of lost leadership. Token 1 holds heldKey, and nobody holds freeKey.
type leaderRig struct {
	t                *testing.T
	srv              *Server
	log              *fakeRaftLog
	keyLoop          *loop // the loop whose shard has the keys
	heldKey, freeKey string
	turns            int           // how many turns awaitNextTurn has seen
	otherClients     []*testClient // further clients of a test case, which must be closed too
}

// startLeaderRig starts a leaderRig in epoch 1.
func startLeaderRig(t *testing.T, loops int) *leaderRig {
	t.Helper()
	srv, log := startFollower(t, loops, func(c *Config) { c.MaxHold = time.Hour })
	rig := &leaderRig{t: t, srv: srv, log: log, keyLoop: srv.loops[0]}
	keys := keysOnLoop(rig.keyLoop, 2)
	rig.heldKey, rig.freeKey = keys[0], keys[1]
	mustLead(t, srv, 1, 1, replica.Held{Key: rig.heldKey, Token: 1, Lease: 250 * time.Second})
	return rig
}

// dial returns a client on the last loop, which differs from keyLoop if there are several.
func (rig *leaderRig) dial() *testClient {
	return dialOnLoop(rig.t, rig.srv, rig.srv.loops[len(rig.srv.loops)-1])
}

// awaitNextTurn waits until keyLoop has submitted one more turn to the log. It does not confirm it.
func (rig *leaderRig) awaitNextTurn() {
	rig.t.Helper()
	rig.turns++
	rig.log.awaitTurns(rig.keyLoop, rig.turns)
}

// wantNoStateLeft checks that the server has no key, waiter, request or unconfirmed turn.
func (rig *leaderRig) wantNoStateLeft() {
	rig.t.Helper()
	awaitNoPendingRequests(rig.t, rig.srv)
	if n := rig.srv.budgets.Keys.Used(); n != 0 {
		rig.t.Fatalf("%d keys are left", n)
	}
	for _, l := range rig.srv.loops {
		if n := runOnLoop(l, func() int { return l.member.turns.Len() + l.shard.Keys() + l.shard.Waiters() }); n != 0 {
			rig.t.Fatalf("%d things left on loop %d", n, l.idx)
		}
	}
}
