package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// preVote returns a request of node 3 in a term, which tells that the last entry of n is committed.
func preVote(n *node, term uint64) *raftpb.Message {
	last := n.ownOffer()
	return &raftpb.Message{Type: raftpb.MsgPreVote.Enum(), From: new(uint64(3)), To: new(n.id), Term: new(term + 1),
		Commit: &last.index, Vote: &last.logTerm}
}

// unawareOfRemoval cuts node 2 off in term 2. Its log ends with a grant and a removal, and it knows of neither commit.
func unawareOfRemoval(t *testing.T) (*net, *node) {
	w := newNet(t, 4)
	leader := w.elect(1)
	w.tick(1)
	known := leader.Commit()
	w.lost = func(m *raftpb.Message) bool {
		if m.GetTo() == 2 {
			m.Commit = &known
		}
		return false
	}
	leader.submit(0, 1, grant("a", 1))
	w.runUntilIdle()
	w.remove(leader, 4)
	w.runUntilIdle()
	w.cut[2] = true
	return w, w.nodes[2]
}

func TestLearnCommit(t *testing.T) {
	const silent = electionTicks + 1
	unchanged := func(*raftpb.Message) {}
	for name, c := range map[string]struct {
		silence    uint64
		change     func(*raftpb.Message)
		wantVoters int
		wantTerm   uint64
	}{
		"with the sender's term":     {silent, unchanged, 3, 4},
		"from an earlier term":       {silent, func(m *raftpb.Message) { *m.Term = 2 }, 3, 2},
		"from its former leader":     {silent, func(m *raftpb.Message) { *m.From = 1 }, 3, 4},
		"from a refusal":             {silent, func(m *raftpb.Message) { *m.Type, m.Reject = raftpb.MsgPreVoteResp, new(true) }, 3, 5},
		"not from a consent":         {silent, func(m *raftpb.Message) { *m.Type = raftpb.MsgPreVoteResp }, 4, 2},
		"not with a living leader":   {silent - 1, unchanged, 4, 2},
		"not for another entry":      {silent, func(m *raftpb.Message) { *m.Vote++ }, 4, 2},
		"not for a grant alone":      {silent, func(m *raftpb.Message) { *m.Commit-- }, 4, 2},
		"not for an earlier commit":  {silent, func(m *raftpb.Message) { *m.Commit, *m.Vote = 4, 1 }, 4, 2},
		"not beyond its log":         {silent, func(m *raftpb.Message) { *m.Commit, *m.Vote = 99, 0 }, 4, 2},
		"not for a compacted entry":  {silent, func(m *raftpb.Message) { *m.Commit = 1 }, 4, 2},
		"not without a commit index": {silent, func(m *raftpb.Message) { m.Commit, m.Vote = nil, nil }, 4, 2},
	} {
		w, n := unawareOfRemoval(t)
		n.ticks += c.silence // without a campaign, as on a learner
		m := preVote(n, 4)
		c.change(m)
		_ = n.Step(m)
		w.runUntilIdle()
		if voters := n.Conf().GetVoters(); len(voters) != c.wantVoters || n.Term() != c.wantTerm {
			t.Errorf("%s: voters %v in term %d, want %d in term %d", name, voters, n.Term(), c.wantVoters, c.wantTerm)
		}
	}
}

func TestLeaderLearnsNoCommitFromAPreVote(t *testing.T) {
	w := newNet(t, 4)
	leader := w.elect(1)
	w.cut[1] = true
	w.remove(leader, 4)
	w.runUntilIdle()
	_ = leader.Step(preVote(leader, 4))
	w.runUntilIdle()
	if voters := leader.Conf().GetVoters(); leader.Role() != Leading || len(voters) != 4 {
		t.Errorf("it is %v, with the voters %v", leader.Role(), voters)
	}
}

// Otherwise it would count the votes of the old membership towards a quorum of the new one.
func TestLearnedCommitEndsACampaign(t *testing.T) {
	w, n := unawareOfRemoval(t)
	n.Campaign()
	w.runUntilIdle()
	_ = n.Step(preVote(n, 2))
	w.runUntilIdle()
	_ = n.Step(&raftpb.Message{Type: raftpb.MsgPreVoteResp.Enum(), From: new(uint64(3)), Term: new(uint64(3))})
	w.runUntilIdle()
	if voters := n.Conf().GetVoters(); len(voters) != 3 || n.Term() != 2 {
		t.Errorf("it has the voters %v in term %d", voters, n.Term())
	}
}

// wantTold has a node campaign and refuse a request, and checks the commit index in both messages to a peer.
func (w *net) wantTold(n *node, peer, want uint64) {
	w.t.Helper()
	count := 0
	w.lost = func(m *raftpb.Message) bool {
		if m.GetFrom() == n.id && m.GetTo() == peer {
			count++
			if m.GetCommit() != want {
				w.t.Errorf("a %v to node %d tells the commit index %d, want %d", m.GetType(), peer, m.GetCommit(), want)
			}
		}
		return true
	}
	n.Campaign()
	_ = n.Step(w.nodes[peer].message(raftpb.MsgPreVote, n.id))
	w.runUntilIdle()
	if count == 0 {
		w.t.Errorf("node %d gets no message", peer)
	}
}

func TestPreVotesTellNoCommitInTheMargin(t *testing.T) {
	w := newNet(t, 3)
	leader := w.elect(1)
	w.tick(1)
	n := w.start(2, w.nodes[2].storage) // a restart begins a margin
	w.now = earlyMargin - 1
	w.wantTold(n, 3, 0)
	w.now = earlyMargin
	w.wantTold(n, 3, leader.Commit())
}

func TestPreVotesTellARemovedNodeNoCommit(t *testing.T) {
	w := newNet(t, 4)
	leader := w.elect(1)
	w.remove(leader, 4)
	w.tick(1)
	w.wantTold(w.nodes[2], 4, 0)
	w.wantTold(w.nodes[2], 3, leader.Commit())
}

func TestPreVotesTellNoCommitBeyondTheDisk(t *testing.T) {
	w := newNet(t, 3)
	leader, n := w.elect(1), w.nodes[2]
	w.hung[2] = true
	leader.submit(0, 1, grant("a", 1))
	w.tick(2)
	synced := n.backlog.Durable().Commit
	if n.Machine().Index() <= synced {
		t.Fatal("it has applied nothing beyond its disk")
	}
	m := n.message(raftpb.MsgPreVote, 3)
	n.tellCommit(m)
	if m.GetCommit() != synced {
		t.Errorf("it tells the commit index %d, and its disk has %d", m.GetCommit(), synced)
	}
}

// A restarted node applies a long log in several passes. Until then it takes a removed node for a member.
func TestPreVotesTellNoUnappliedCommit(t *testing.T) {
	w := newNet(t, 4)
	w.remove(w.elect(1), 4)
	w.tick(1)
	n := w.start(2, w.nodes[2].storage)
	n.advance(earlyMargin)
	m := n.message(raftpb.MsgPreVote, 4)
	n.tellCommit(m)
	if m.GetCommit() != n.Machine().Index() {
		t.Errorf("it tells the commit index %d, and has applied %d", m.GetCommit(), n.Machine().Index())
	}
}
