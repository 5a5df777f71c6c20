package core

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Raft answers each heartbeat response of a follower that is behind with an append, in case the last
// one was lost. Every read causes a heartbeat, and a slow disk acknowledges late. So a follower
// would get the same entries thousands of times.

// admitHeartbeatAck reports whether raft is to see a heartbeat response. Only the first of a tick may cause
// an append. A read that needs a dropped response is proved by the next tick's heartbeat.
func (c *Core) admitHeartbeatAck(from uint64) bool {
	if !c.ackedThisTick[from] {
		c.ackedThisTick[from] = true
		c.heartbeatAcks = append(c.heartbeatAcks, from)
		return true
	}
	return !c.hasProgressState(from, tracker.StateProbe)
}

// trimProbe takes the entries out of a probe that repeats the last one. If that one was lost, they
// follow the response to this one.
func (c *Core) trimProbe(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgApp || len(m.GetEntries()) == 0 {
		return
	}
	at := Position{m.GetTerm(), m.GetIndex()}
	if c.lastAppend[m.GetTo()] == at && c.hasProgressState(m.GetTo(), tracker.StateProbe) {
		m.Entries = nil
	}
	c.lastAppend[m.GetTo()] = at
}

// hasProgressState reports whether this node replicates to a follower in that state.
func (c *Core) hasProgressState(follower uint64, want tracker.StateType) (is bool) {
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		is = is || id == follower && p.State == want
	})
	return is
}
