package core

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/invariants"
)

// ErrDefect is wrapped by the error of a node whose decisions do not fit the
// state. What its shards believe is not what the cluster agreed on, so the node
// must stop.
var ErrDefect = errors.New("this node decided what the state of the cluster does not allow, which is a defect of the program")

// apply applies a committed entry. Its errors are final: an entry that this
// program cannot read, that is not the next, or that shows a defect of this node.
func (c *Core) apply(e *raftpb.Entry) error {
	if e.GetType() != raftpb.EntryNormal {
		return c.applyConf(e)
	}
	data := e.GetData()
	err := c.machine.Apply(e.GetIndex(), e.GetTerm(), data)
	if err != nil && !errors.Is(err, state.ErrMisfit) {
		return err
	}
	h, headerErr := state.DecodeHeader(data)
	if headerErr != nil {
		return nil // empty: a new leader's first entry
	}
	if c.role != Leading {
		c.clock.reading = c.machine.Clock()
	}
	if h.Kind == state.KindMember {
		c.notice(Notice{Kind: NoticeMembers}) // one that came too late did not fit, and changed nothing
		return nil
	}
	own := h.Proposer == c.id && h.Boot == c.boot
	if err != nil {
		c.counts.Misfits++
		if own {
			return fmt.Errorf("%w: %w", ErrDefect, err)
		}
	}
	if own {
		c.ownEntryApplied(h.Seq)
	}
	return nil
}

// ownEntryApplied confirms the turns of an own entry.
func (c *Core) ownEntryApplied(seq uint64) {
	if c.role != Leading {
		c.turns.appliedSeq = max(c.turns.appliedSeq, seq)
		return
	}
	if b := c.turns.firstEntry(); b != nil && c.verifySeq == 0 && c.clock.now-b.began > leadershipValidFor+state.AgreeWithin {
		c.verifyLeadership() // a majority may have acknowledged it before another node was elected
	}
	if !c.turns.completeEntry(seq) {
		c.depose()
	}
}

// applyConf applies a change of who votes and who learns. Its context is the
// entry that changes the member itself; if that does not fit, neither is done.
func (c *Core) applyConf(e *raftpb.Entry) error {
	var v2 raftpb.ConfChangeV2
	var v1 raftpb.ConfChange
	cc, err := raftpb.ConfChangeI(&v2), proto.Unmarshal(e.GetData(), &v2)
	if e.GetType() == raftpb.EntryConfChange {
		cc, err = &v1, proto.Unmarshal(e.GetData(), &v1)
	}
	if err != nil {
		return fmt.Errorf("entry %d, a membership change: %w", e.GetIndex(), err)
	}
	err = c.machine.Apply(e.GetIndex(), e.GetTerm(), cc.AsV2().GetContext())
	if errors.Is(err, state.ErrMisfit) {
		return nil
	}
	if err != nil {
		return err
	}
	if c.role != Leading && len(cc.AsV2().GetContext()) != 0 {
		c.clock.reading = c.machine.Clock()
	}
	c.conf = c.raft.ApplyConfChange(cc)
	if c.role == Leading {
		c.verifyLeadership() // asks again: the answer of a node that was removed does not count
	}
	c.notice(Notice{Kind: NoticeMembers})
	return nil
}

// handleReadState takes note of a read index.
func (c *Core) handleReadState(ctx []byte) {
	if c.role == Leading && len(ctx) == 8 {
		seq := binary.BigEndian.Uint64(ctx)
		switch {
		case c.verifySeq == 0 || seq < c.verifySeq:
		case c.clock.now-c.verifyStart > leadershipValidFor: // it stood still again
			c.verifyLeadership()
		default:
			c.verifySeq = 0
		}
		c.turns.completeReads(seq)
	}
}

// verifyLeadership withholds confirmations until a majority has said that this node still
// leads. Another node may have been elected: this one stood still, or an entry took long. A lease that it
// confirmed now could have ended there.
func (c *Core) verifyLeadership() {
	c.turns.readSeq++
	c.verifySeq, c.verifyStart = c.turns.readSeq, c.clock.now
	c.raft.ReadIndex(binary.BigEndian.AppendUint64(nil, c.verifySeq))
}

// confirm tells the server what has been confirmed.
func (c *Core) confirm() {
	if c.verifySeq != 0 {
		return
	}
	for loop, seq := range c.turns.toConfirm {
		if seq != 0 {
			if invariants.Debug {
				invariants.Assert(c.role == Leading, "only a leader confirms")
				invariants.Assert(c.turns.notified[loop] < seq && seq <= c.turns.submitted[loop], "confirmations rise, and are of submitted turns")
				c.turns.notified[loop] = seq
			}
			c.notice(Notice{Kind: NoticeConfirm, Loop: loop, Seq: seq})
			c.turns.toConfirm[loop] = 0
		}
	}
	c.turns.clockLimit = forever
}
