package core

import (
	"encoding/binary"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// A leader that has stalled, or whose commit was slow, may have been replaced. So it confirms nothing until it has a
// *proof* of its leadership: a quorum's answer within leadershipValidFor.
//
// A node is *distant* if its round trip to a quorum is too long for a proof. A distant leader gets every answer too
// late, while its heartbeats still prevent an election. Package leadership then has the leader *resign*: it ignores
// its followers, until Raft's quorum check makes it step down. That helps only if another voter is not distant.
// Hellos time out on such slow links, so a distant follower says so in its heartbeat responses.

// distantMark is the RejectHint of a distant follower's heartbeat response. Raft does not read that field there.
const distantMark = 1

// proof is the state of a leader's wait for a proof.
type proof struct {
	seq          uint64        // sequence number of the read index that is awaited, or 0
	requestedAt  time.Duration // process time at which that read index was requested
	unprovenFor  time.Duration // how long this leader has awaited a timely answer, counted in ticks
	resignedTerm uint64        // the last term in which it has resigned; it outlives the wait
}

func (c *Core) awaitsProof() bool { return c.proof.seq != 0 }

// requestProof requests a read index, and withholds confirmations until a quorum acknowledges it. A lease
// that this node confirmed now could already have expired on a new leader.
func (c *Core) requestProof() {
	if !c.awaitsProof() {
		c.proof.unprovenFor = 0
	}
	c.turns.readSeq++
	c.proof.seq = c.turns.readSeq
	c.proof.requestedAt = c.clock.now
	c.raft.ReadIndex(binary.BigEndian.AppendUint64(nil, c.proof.seq))
}

// handleReadState handles a read index that a quorum has acknowledged. ctx is its sequence number.
func (c *Core) handleReadState(ctx []byte) {
	if c.role == Leading && len(ctx) == 8 {
		seq := binary.BigEndian.Uint64(ctx)
		switch {
		case !c.awaitsProof() || seq < c.proof.seq: // no proof is awaited, or this read index predates the request
		case c.clock.now-c.proof.requestedAt > leadershipValidFor: // the answer is itself too old
			c.requestProof()
		default: // this is the proof
			c.proof.seq = 0
		}
		c.turns.completeReads(seq)
	}
}

// tickProof counts the wait for a proof. A suspended node asks for none.
func (c *Core) tickProof() {
	if c.role == Leading && c.awaitsProof() && !c.isSuspended() {
		c.proof.unprovenFor += TickMillis * time.Millisecond
	} else {
		c.proof.unprovenFor = 0
	}
}

// StalledFor returns how long this leader has been unable to confirm turns, because it waits for a proof or a commit,
// or is suspended. It returns 0 in any other role. now is as in Ready.
func (c *Core) StalledFor(now time.Duration) time.Duration {
	if c.role != Leading {
		return 0
	}
	stalled := c.proof.unprovenFor
	if oldest := c.turns.firstEntry(); oldest != nil {
		stalled = max(stalled, now-oldest.began)
	}
	if c.isSuspended() {
		ticks := max(c.disk.stalledTicks, c.disk.lagTicks)
		stalled = max(stalled, time.Duration(ticks)*TickMillis*time.Millisecond)
	}
	return stalled
}

func (c *Core) hasResigned() bool { return c.isLeader && c.proof.resignedTerm == c.term }

// markIfDistant sets distantMark on an outgoing heartbeat response if this node is distant.
func (c *Core) markIfDistant(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeatResp && !c.tracker.HasNearQuorum(c.conf.GetVoters()) {
		m.RejectHint = new(uint64(distantMark))
	}
}

// noteDistance tells the tracker if a follower's heartbeat response has distantMark.
func (c *Core) noteDistance(m *raftpb.Message) {
	if m.GetRejectHint() == distantMark {
		c.tracker.ReportedDistant(m.GetFrom())
	}
}
