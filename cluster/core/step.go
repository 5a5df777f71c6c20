package core

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/state"
)

// Step processes a message from another node, and may retain m. It rejects a snapshot that cannot be loaded.
// If the error wraps state.ErrVersion, this node cannot follow the others and must stop.
//
// A MsgForgetLeader is created by the local caller, to report that the node in From refuses connections (early.go).
func (c *Core) Step(m *raftpb.Message) error {
	if err := c.checkListening(m); err != nil {
		return err
	}
	if err := c.checkMessage(m); err != nil {
		return err
	}
	if c.handleEarlyElection(m) {
		return nil
	}
	c.learnCommit(m) // before noteSender: a former leader's pre-vote must not count as leading
	c.noteSender(m)
	if c.withholdFromRaft(m) {
		return nil
	}
	if err := c.raft.Step(m); err != nil {
		return fmt.Errorf("message of node %x: %w: %w", m.GetFrom(), err, ErrIgnored)
	}
	c.notePosition(m)
	c.maybeCampaignOutOfOrder(m) // after a lost leader, this node may campaign if the candidate's log is too short to win
	return nil
}

// checkListening returns why this node takes no part in Raft now. It changes nothing.
func (c *Core) checkListening(m *raftpb.Message) error {
	if c.passive {
		return fmt.Errorf("this node has not joined yet: %w", ErrIgnored)
	}
	if c.isSuspended() && !c.hearsWhileSuspended(m) {
		return fmt.Errorf("this node's disk is too far behind: %w", ErrIgnored)
	}
	return nil
}

// checkMessage returns why a message must have no effect. It changes nothing.
func (c *Core) checkMessage(m *raftpb.Message) error {
	switch m.GetType() {
	case raftpb.MsgProp, raftpb.MsgReadIndex, raftpb.MsgTransferLeader:
		return fmt.Errorf("a %v of node %x: %w", m.GetType(), m.GetFrom(), ErrIgnored) // these requests are never forwarded between nodes
	case raftpb.MsgHeartbeatResp, raftpb.MsgAppResp:
		if c.hasResigned() && m.GetTerm() == c.term {
			return fmt.Errorf("this leader has resigned: %w", ErrIgnored)
		}
	case raftpb.MsgSnap:
		if _, err := state.Load(m.GetSnapshot().GetData()); err != nil {
			if !errors.Is(err, state.ErrVersion) {
				err = fmt.Errorf("%w: %w", err, ErrIgnored)
			}
			return fmt.Errorf("snapshot at entry %d from node %x: %w", m.GetSnapshot().GetMetadata().GetIndex(), m.GetFrom(), err)
		}
	}
	// While this node skips the election timeout, a candidate must promise to make up for it, unless leadership
	// is being transferred to that candidate (early.go).
	if c.isUnmarkedEarlyRequest(m) {
		return fmt.Errorf("node %x would not keep the margin of an early election: %w", m.GetFrom(), ErrIgnored)
	}
	return nil
}

// handleEarlyElection reports whether m is a refused connection or an offer, and handles it (early.go). Neither is
// meant for Raft, or counts as hearing from that node.
func (c *Core) handleEarlyElection(m *raftpb.Message) bool {
	if m.GetType() == raftpb.MsgForgetLeader {
		c.handleRefusal(m.GetFrom())
		return true
	}
	return c.handleOffer(m)
}

// noteSender records that the sender is alive, and whether its acknowledgement is late.
func (c *Core) noteSender(m *raftpb.Message) {
	c.lastHeard[m.GetFrom()] = c.ticks
	if m.GetFrom() == c.lostLeader {
		c.lostLeader = 0
	}
	c.noteLate(m)
}

// withholdFromRaft records what a response signals, and reports whether Raft must not see it now: it is a surplus
// heartbeat response, or a vote that waits for this node's disk.
func (c *Core) withholdFromRaft(m *raftpb.Message) bool {
	if m.GetType() == raftpb.MsgHeartbeatResp {
		// Raft answers each heartbeat response of a lagging follower with a probe, so limit those to one per tick.
		if c.isLeader && m.GetTerm() == c.term && !c.admitHeartbeatAck(m.GetFrom()) {
			return true
		}
		c.noteSlowVoter(m)
		c.noteDistance(m)
	}
	if c.maybeHoldVote(m) {
		c.notePosition(m)
		return true
	}
	return false
}
