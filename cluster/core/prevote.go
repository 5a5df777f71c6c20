package core

import (
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A change of the voters counts on a node once it knows of the commit, and in Raft only a leader tells it. If the leader
// is lost in between, the nodes disagree on who votes. The one with the longest log may then be unable to win, while it
// refuses its vote to the others. So a pre-vote request, and its refusal, tell the commit index too, as in TiKV.
//
// The field Commit has the index, and Vote the term of that entry. Raft reads neither there.

func carriesCommit(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgPreVote || m.GetType() == raftpb.MsgPreVoteResp && m.GetReject()
}

// tellCommit adds the commit index to an outgoing pre-vote request or refusal. It reveals no more than a heartbeat
// may: nothing during the margin (enforceMargin), nothing to a removed node (announcesToRemoved), and only what is
// synced and applied (applyDiskRules).
func (c *Core) tellCommit(m *raftpb.Message) {
	if !carriesCommit(m) || c.inMargin() {
		return
	}
	if _, isMember := c.machine.Member(m.GetTo()); !isMember {
		return
	}
	index := min(c.backlog.Durable().Commit, c.machine.Index())
	if term, err := c.storage.Term(index); err == nil { // fails while a later snapshot waits for the disk
		m.Commit, m.Vote = &index, &term
	}
}

// learnCommit takes the commit index from an incoming message. That makes Raft forget its leader, end its campaign and
// restart its election timeout. So it happens only without a living leader, and only for a change of the members.
func (c *Core) learnCommit(m *raftpb.Message) {
	if !carriesCommit(m) || c.hasLivingLeader() {
		return
	}
	if term, err := c.storage.Term(m.GetCommit()); err != nil || term != m.GetVote() {
		return // this log lacks the entry
	}
	if !c.commitsChange(m.GetCommit()) {
		return
	}
	// The node takes the sender's term too, because the leader of an earlier one may lack the entry.
	sendersTerm := m.GetTerm()
	if m.GetType() == raftpb.MsgPreVote {
		sendersTerm-- // a request names the next term
	}
	term := max(c.raft.BasicStatus().GetTerm(), sendersTerm)
	// Raft takes this for an empty append, which cannot fail. It has no sender, so Persisted drops the response.
	_ = c.raft.Step(&raftpb.Message{Type: raftpb.MsgApp.Enum(), To: new(c.id), Term: &term,
		Index: m.Commit, LogTerm: m.Vote, Commit: m.Commit})
}

// hasLivingLeader reports whether Raft has a leader that is not known to have been silent for the election timeout.
// That includes this node itself. A leader relies on its followers to elect no other for so long (leadershipValidFor).
func (c *Core) hasLivingLeader() bool {
	leader := c.raft.BasicStatus().Lead
	if leader == raft.None {
		return false
	}
	_, wasHeard := c.lastHeard[leader] // false if this node itself leads
	return !wasHeard || c.active(leader)
}

// commitsChange reports whether an index of the log would commit a further change of the members.
func (c *Core) commitsChange(index uint64) bool {
	known := c.Commit()
	if index <= known {
		return false
	}
	entries, _ := c.storage.Entries(known+1, index+1, math.MaxUint64) // uncommitted entries are never compacted
	return slices.ContainsFunc(entries, isConfChange)
}
