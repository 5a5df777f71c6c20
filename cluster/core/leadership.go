package core

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/invariants"
)

// changeRole follows what raft and the log say about the lead.
func (c *Core) changeRole() {
	if s := c.rd.SoftState; s != nil {
		c.isLeader, c.lead = s.RaftState == raft.StateLeader, s.Lead
		if c.lead != 0 && c.lead != c.lostLeader {
			c.lostLeader = 0
		}
	}
	if h := c.rd.HardState; !raft.IsEmptyHardState(h) {
		c.term = h.GetTerm()
	}
	if c.role != Follower && (!c.isLeader || c.term != c.leadTerm) {
		if c.role == Leading {
			c.depose()
		}
		c.role = Follower
	}
	if c.role == Follower && c.isLeader {
		c.role, c.leadTerm = Elected, c.term
		c.counts.Elections++
		c.beginMargin()
	}
	switch {
	case c.isUnfit(c.id):
	case c.role == Elected && c.machine.Term() == c.term:
		c.serve() // all that any earlier leader confirmed is applied
	case c.role == Deposed && c.turns.appliedSeq == c.turns.seq:
		c.serve()
	}
	c.announceLeader()
}

// serve lets the server execute requests.
func (c *Core) serve() {
	if invariants.Debug {
		invariants.Assert(c.isLeader && c.machine.Term() == c.term, "a leader serves once all earlier entries are applied")
		invariants.Assert(c.turns.unconfirmed() == 0 && len(c.turns.queue) == 0, "no turn outlives its epoch")
	}
	c.role = Leading
	c.epoch++
	c.verifySeq = 0
	c.turns.appliedSeq = c.turns.seq // what is not applied by now never will be
	c.notice(Notice{Kind: NoticeLead, Epoch: c.epoch})
}

// depose ends the epoch. While raft still has this node as leader, it waits in
// role Deposed.
func (c *Core) depose() {
	handed := c.transfer
	c.role = Deposed
	c.transfer = transfer{}
	c.counts.Dropped += uint64(c.turns.reset())
	client := c.otherLeader()
	if c.lead == 0 && handed.started {
		// Nearly certain, and known in a moment: a client that asks before that gets
		// the right address, and not that there is no leader.
		next, _ := c.machine.Member(handed.to)
		client, c.presumedTicks, c.presumedLeader = next.Client, electionTicks, handed.to
	}
	c.notice(Notice{Kind: NoticeDepose, Epoch: c.epoch, Leader: client, Proposed: slices.Clone(c.turns.proposed)})
}

// announceLeader tells the server who leads, if that has changed.
func (c *Core) announceLeader() {
	if client := c.otherLeader(); client != c.announcedLeader {
		c.announcedLeader = client
		c.notice(Notice{Kind: NoticeFollow, Leader: client})
	}
}

// otherLeader returns the client address of the leader; "" if none is known, or if it is this node.
func (c *Core) otherLeader() string {
	if c.lead == c.id {
		return ""
	}
	m, _ := c.machine.Member(c.lead)
	return m.Client
}

// Redirect returns the ID of the other node that clients are sent to; 0 if there is none.
func (c *Core) Redirect() uint64 {
	switch {
	case c.lead == c.id:
		return 0
	case c.lead == 0 && c.presumedTicks > 0:
		return c.presumedLeader
	}
	return c.lead
}

// tickPresumed takes back that the node the lead was handed to leads, if no
// node does after all.
func (c *Core) tickPresumed() {
	if c.presumedTicks == 0 {
		return
	}
	if c.presumedTicks--; c.presumedTicks == 0 && c.lead == 0 {
		c.notice(Notice{Kind: NoticeFollow})
	}
}

// transfer is a lead that is being handed over: nothing is proposed any more,
// and when all that was proposed is confirmed, the other node is told to stand
// for election at once.
type transfer struct {
	to      uint64 // 0: none
	started bool
	ticks   int
}

// Transfer hands the lead over to another voter, or to the one that has most of
// the log if to is 0. Turns submitted meanwhile wait; if the transfer succeeds
// they are never proposed. If it fails, within a second or so, there is a
// NoticeTransfer and the node goes on. Errors wrap ErrIgnored.
func (c *Core) Transfer(to uint64) error {
	if c.role != Leading {
		return fmt.Errorf("this node is not the leader: %w", ErrIgnored)
	}
	if to = c.successor(to); to == 0 {
		return fmt.Errorf("no other node can become leader now: %w", ErrIgnored)
	}
	c.transfer = transfer{to: to}
	c.maybeStartTransfer()
	return nil
}

// successor returns wanted, or the best voter if that is 0, provided that it can lead now; else 0.
func (c *Core) successor(wanted uint64) uint64 {
	var best Progress
	for f := range c.Others() {
		if f.Learner || !f.Active || c.isUnfit(f.ID) || wanted != 0 && f.ID != wanted {
			continue
		}
		if best.ID == 0 || f.Match > best.Match {
			best = f
		}
	}
	return best.ID
}

// Transferring reports whether the lead is being handed over.
func (c *Core) Transferring() bool { return c.transfer.to != 0 }

// maybeStartTransfer tells the other node, once nothing is unconfirmed.
func (c *Core) maybeStartTransfer() {
	if t := &c.transfer; t.to != 0 && !t.started && c.turns.unconfirmed() == 0 && c.verifySeq == 0 && !c.inMargin() {
		t.started = true
		c.raft.TransferLeader(t.to)
	}
}

// tickTransfer gives a transfer up that takes too long.
func (c *Core) tickTransfer() {
	t := &c.transfer
	if t.to == 0 || c.inMargin() {
		return
	}
	t.ticks++
	failed := t.ticks > transferTicks
	if t.started {
		failed = c.raft.BasicStatus().LeadTransferee == 0 // raft has given up
	}
	if failed {
		c.transfer = transfer{}
		c.notice(Notice{Kind: NoticeTransfer})
	}
}

// AddLearner proposes a node that gets the log and does not vote yet. It
// becomes a voter by itself when it has caught up.
func (c *Core) AddLearner(m state.Member) error {
	if err := m.Validate(); err != nil {
		return err
	}
	return c.proposeConf(raftpb.ConfChangeAddLearnerNode, m.ID, state.EncodeMember(nil, c.header(0), m))
}

// Remove proposes that a node is no member any more.
func (c *Core) Remove(m state.Member) error {
	change := state.EncodeRemoval(nil, c.header(0), m)
	if m.ID != 0 {
		return c.proposeConf(raftpb.ConfChangeRemoveNode, m.ID, change)
	}
	if !c.isLeader {
		return replica.ErrNotLeader
	}
	return c.raft.Propose(change) // it never had a disk that could vote
}

// SetMember proposes what is known of a member: its addresses. A new one is
// announced: its disk has no ID yet.
func (c *Core) SetMember(m state.Member) error {
	if !c.isLeader {
		return replica.ErrNotLeader
	}
	if err := m.Validate(); err != nil {
		return err
	}
	return c.raft.Propose(state.EncodeMember(nil, c.header(0), m))
}

// proposeConf proposes one change. Raft lets only one be under way and makes
// any other an empty entry, so the caller looks at the outcome and tries again.
func (c *Core) proposeConf(kind raftpb.ConfChangeType, id uint64, context []byte) error {
	if !c.isLeader {
		return replica.ErrNotLeader
	}
	return c.raft.ProposeConfChange(&raftpb.ConfChangeV2{
		Changes: []*raftpb.ConfChangeSingle{{Type: kind.Enum(), NodeId: new(id)}},
		Context: context,
	})
}

// promoteLearners makes a learner that has caught up a voter, one at a time.
func (c *Core) promoteLearners() {
	if len(c.conf.GetLearners()) == 0 {
		return
	}
	commit := c.Commit()
	for f := range c.Others() {
		if f.Learner && f.Active && f.Match != 0 && f.Match+promoteLag >= commit {
			_ = c.proposeConf(raftpb.ConfChangeAddNode, f.ID, nil) // the next look tries again
			return
		}
	}
}
