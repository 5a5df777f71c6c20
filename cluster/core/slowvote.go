package core

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A vote must be on disk before it counts. If that takes longer than the election timeout, each election would end
// the previous one, and none would succeed. So a candidate's timeout pauses while a voter is writing its vote. The
// voter says so at each tick, with a MsgHeartbeatResp.
//
// A node's timeout also pauses while its own disk is behind, because it could take no part in an election. So if all
// disks hang, the followers keep their leader.

// voteTicks is how long a candidate's election timeout pauses at each such signal.
const voteTicks = 3

// electionWaitsForDisk reports whether this node's election timeout is paused.
func (c *Core) electionWaitsForDisk() bool {
	status := c.raft.BasicStatus()
	if status.RaftState != raft.StateLeader && !c.backlog.Empty() {
		return true
	}
	return status.RaftState == raft.StateCandidate && c.ticks <= c.awaitVoteUntil
}

// tickSlowVote makes the signal due if this node is still writing its vote.
func (c *Core) tickSlowVote() { c.slowVoteDue = c.unsyncedVote != nil }

// appendSlowVote appends the signal, if it is due.
func (c *Core) appendSlowVote(out []*raftpb.Message) []*raftpb.Message {
	if vote := c.unsyncedVote; c.slowVoteDue && vote != nil && vote.GetTerm() == c.term {
		out = append(out, c.message(raftpb.MsgHeartbeatResp, vote.GetTo()))
	}
	c.slowVoteDue = false
	return out
}

// noteSlowVoter handles a MsgHeartbeatResp that may be the signal.
func (c *Core) noteSlowVoter(m *raftpb.Message) {
	if !c.isLeader && m.GetTerm() == c.term && c.raft.BasicStatus().RaftState == raft.StateCandidate {
		c.awaitVoteUntil = c.ticks + voteTicks
	}
}
