package core

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// This file limits Raft's probes: the appends that find where a follower's log matches (StateProbe). Raft answers
// each of that follower's heartbeat responses with a probe, in case the last one was lost. Every ReadIndex request
// causes a heartbeat, and a slow disk acknowledges late, so the follower would get the same entries thousands of
// times.

// admitHeartbeatAck reports whether to pass a heartbeat response to Raft. From a follower in StateProbe, only the
// first of each tick passes. A ReadIndex that needed a dropped response completes with the next tick's heartbeat.
func (c *Core) admitHeartbeatAck(from uint64) bool {
	if !c.ackedThisTick[from] {
		c.ackedThisTick[from] = true
		c.heartbeatAcks = append(c.heartbeatAcks, from)
		return true
	}
	return !c.hasProgressState(from, tracker.StateProbe)
}

// appendStart identifies where an append begins: the leader's term, and the index before its first entry.
type appendStart struct{ term, prevIndex uint64 }

// trimProbe removes the entries from a probe that repeats the previous one. If the previous probe was lost,
// Raft resends the entries after the response to this one.
func (c *Core) trimProbe(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgApp || len(m.GetEntries()) == 0 {
		return
	}
	at := appendStart{term: m.GetTerm(), prevIndex: m.GetIndex()}
	if c.lastAppend[m.GetTo()] == at && c.hasProgressState(m.GetTo(), tracker.StateProbe) {
		m.Entries = nil
	}
	c.lastAppend[m.GetTo()] = at
}

// hasProgressState reports whether Raft's replication to a follower is in the state want.
func (c *Core) hasProgressState(follower uint64, want tracker.StateType) (is bool) {
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		is = is || id == follower && p.State == want
	})
	return is
}
