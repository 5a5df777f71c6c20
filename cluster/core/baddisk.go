package core

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/internal/leadership"
)

// A slow disk delays no grant while a quorum of others is fast (durable.go). But its node keeps the unsynced writes
// in memory, and the followers of a leader apply only what the leader has synced. So there are two limits.
//
// A leader *lags* if its disk is behind another voter's. Package leadership decides when it has lagged too much, and
// gives up.
//
// A node is *suspended* if it is such a leader without a successor, if its backlog is full, or if its disk has completed
// no write for hungTicks. It sends nothing, pauses its timeouts, and hears only heartbeats, from which it learns where
// to send clients. So its backlog stops growing, and the others elect a leader if they can do so without it. If they
// cannot, nothing has changed when the disk is back: the leader is the same, and its waiters have their places.
// But if the followers are suspended first, the leader may step down for lack of a quorum.
//
// A suspended leader may be cut off from its successor, and would then keep its clients waiting for good. So it does
// ask the voters for their term, with a pre-vote request meant to be refused. A later term in a refusal deposes it.

// diskWatch measures how far this node's disk is behind.
type diskWatch struct {
	stalledTicks   int    // ticks for which the oldest write has been the oldest
	lackedIndex    uint64 // the last index that any other voter had synced lagTicks ago; 0 unless this node leads
	lagTicks       int    // ticks for which this disk has lagged without catching up
	suspendsForLag bool   // this leader has lagged too much, and has no successor
	asksTerm       bool   // the next Ready must ask the voters for their term
}

func (c *Core) tickDisk() {
	d := &c.disk
	if !c.backlog.Empty() {
		d.stalledTicks++
	}
	// The index to reach stays fixed while the disk lags, so lagTicks is the age of one lag.
	if c.isDiskLagging() {
		d.lagTicks++
	} else {
		d.lackedIndex, d.lagTicks = c.longestSyncedLog(), 0
	}
	d.asksTerm = c.isLeader && c.isSuspended() && c.ticks%electionTicks == 0
}

// appendTermQueries asks each other voter for its term, if that is due. The pre-vote request describes an empty log,
// so a voter with data refuses it.
func (c *Core) appendTermQueries(out []*raftpb.Message) []*raftpb.Message {
	if !c.disk.asksTerm {
		return out
	}
	c.disk.asksTerm = false
	for _, id := range c.conf.GetVoters() {
		if id != c.id {
			out = append(out, c.message(raftpb.MsgPreVote, id))
		}
	}
	return out
}

// hearsWhileSuspended reports whether m is a heartbeat, or an answer to a term query that deposes this leader.
func (c *Core) hearsWhileSuspended(m *raftpb.Message) bool {
	if m.GetType() == raftpb.MsgPreVoteResp {
		return c.isLeader && m.GetReject() && m.GetTerm() > c.term
	}
	return m.GetType() == raftpb.MsgHeartbeat
}

// longestSyncedLog returns the last index on another voter's disk, or 0 if this node's own disk has nothing to write.
func (c *Core) longestSyncedLog() (index uint64) {
	if c.backlog.Empty() {
		return 0
	}
	for p := range c.Others() {
		if !p.Learner {
			index = max(index, p.Match)
		}
	}
	return index
}

// isDiskLagging reports whether this leader's disk lacks an entry that another voter has, or the commit of a change.
func (c *Core) isDiskLagging() bool {
	return c.isLeader && (c.disk.lackedIndex > c.backlog.Durable().Index || c.applyWaits())
}

// diskLag returns nil unless this leader lags.
func (c *Core) diskLag() *leadership.Lag {
	if !c.isDiskLagging() {
		return nil
	}
	return &leadership.Lag{Lacks: c.disk.lackedIndex, For: time.Duration(c.disk.lagTicks) * TickMillis * time.Millisecond, Backlog: c.backlog.Bytes()}
}

func (c *Core) isSuspended() bool {
	if c.disk.suspendsForLag && c.isDiskLagging() {
		return true
	}
	return c.disk.stalledTicks > hungTicks || c.backlog.Bytes() >= maxBacklog
}
