package sim

import (
	"math"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/state"
)

// What Raft and the lease clock rely on. A client sees a breach only if several rare faults follow it, so the judge
// looks for the breach itself.

// checkSent judges a message by its sender's disk.
func (j *judge) checkSent(n *node, m *raftpb.Message) {
	term := n.disk.hard.GetTerm()
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgAppResp, raftpb.MsgVoteResp:
		if m.GetTerm() > term {
			j.wrong("node %d sends a %v of term %d, which is not on its disk", n.id, m.GetType(), m.GetTerm())
		}
	}
	if m.GetTerm() < term || m.GetReject() { // a later leader may have changed the log since
		return
	}
	switch m.GetType() {
	case raftpb.MsgAppResp:
		if m.GetIndex() > n.disk.lastIndex() {
			j.wrong("node %d acknowledges entry %d, which is not on its disk", n.id, m.GetIndex())
		}
	case raftpb.MsgHeartbeat: // a removed node stops on it, so the leader must never need that node's vote again
		if j.w.wrong.operator && n.changesAfter(n.disk.hard.GetCommit()) > n.changesAfter(m.GetCommit()) {
			j.wrong("node %d announces a change of the voters that a crash would undo", n.id)
		}
	case raftpb.MsgVote:
		if m.GetTerm() > term && !n.disk.has(m.GetIndex(), m.GetLogTerm()) {
			j.wrong("node %d campaigns with entry %d, which is not on its disk", n.id, m.GetIndex())
		}
		if m.GetTerm() > term && n.changesAfter(n.core.Machine().Index()) > 1 {
			j.wrong("node %d campaigns two changes of the voters behind its log", n.id)
		}
	}
}

// checkHardState requires that a write takes back no term and no vote.
func (j *judge) checkHardState(n *node, next *raftpb.HardState) {
	old := n.disk.hard
	if next == nil || next.GetTerm() > old.GetTerm() {
		return
	}
	if next.GetTerm() < old.GetTerm() || old.GetVote() != 0 && next.GetVote() != old.GetVote() {
		j.wrong("node %d overwrites the hard state %v with %v", n.id, old, next)
	}
}

// logAfter returns the entries that follow an index, as of the last pass.
func (n *node) logAfter(index uint64) []*raftpb.Entry {
	first, _ := n.storage.FirstIndex()
	last, _ := n.storage.LastIndex()
	if index >= last {
		return nil
	}
	entries, _ := n.storage.Entries(max(first, index+1), last+1, math.MaxUint64)
	return entries
}

// changesAfter counts the changes of the voters and learners that follow an index.
func (n *node) changesAfter(index uint64) (count int) {
	for _, e := range n.logAfter(index) {
		if e.GetType() != raftpb.EntryNormal {
			count++
		}
	}
	return count
}

// checkLeader judges a pass of a leader.
func (j *judge) checkLeader(n *node, r *core.Ready) {
	if n.core.Role() == core.Follower || j.w.wrong.voteAfterLoss {
		return
	}
	if term := n.core.Term(); n.led != term {
		if j.led[term] {
			j.wrong("term %d is won twice", term)
		}
		n.led, j.led[term] = term, true
		if j.w.wrong.operator && j.w.chance(0.5) {
			n.deliver(n.administer) // while it is only elected
		}
	}
	for _, e := range r.Entries {
		if e.GetTerm() == n.core.Term() {
			j.checkStamp(n, e)
		}
	}
	sameDisks := !j.w.wrong.operator && len(j.w.nodes) == int(j.w.founders) && !j.w.replacing
	allVote := len(n.core.Conf().GetVoters()) == len(j.w.nodes)
	if m := n.core.Machine(); m.Term() == n.core.Term() && sameDisks && allVote {
		copies := 0
		for _, other := range j.w.nodes {
			if other.disk.has(m.Index(), m.Term()) {
				copies++
			}
		}
		if copies <= len(j.w.nodes)/2 {
			j.wrong("node %d has applied entry %d, which is on %d disks", n.id, m.Index(), copies)
		}
	}
}

func headerOf(e *raftpb.Entry) (state.Header, bool) {
	data := e.GetData()
	if e.GetType() != raftpb.EntryNormal {
		var change raftpb.ConfChangeV2
		must(proto.Unmarshal(data, &change))
		data = change.GetContext()
	}
	if len(data) == 0 {
		return state.Header{}, false
	}
	h, err := state.DecodeHeader(data)
	return h, err == nil
}

// checkStamp requires that the clock in a new entry has not gained on real time since the last batch before it.
func (j *judge) checkStamp(n *node, e *raftpb.Entry) {
	h, ok := headerOf(e)
	if !ok {
		return
	}
	if h.Kind == state.KindBatch {
		j.stamps[h] = j.w.now
	}
	const lookBack = 20 // entries
	log := n.logAfter(e.GetIndex() - min(e.GetIndex(), lookBack))
	for i := len(log) - 1; i >= 0; i-- {
		earlier, _ := headerOf(log[i])
		if at, known := j.stamps[earlier]; known {
			if gained := h.Clock - earlier.Clock - time.Duration(j.w.now-at); gained > 0 {
				j.wrong("node %d advances the clock by %v more than real time", n.id, gained)
			}
			return
		}
	}
}
