package core

import "go.etcd.io/raft/v3/raftpb"

// Position is how far a node's disk is: the term it has promised to follow, and
// the last entry of its log.
type Position struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Position returns how far this node's disk is.
func (c *Core) Position() Position {
	last, _ := c.storage.LastIndex() // returns no error
	return Position{c.term, last}
}

// notePosition records what a message proves about its sender's disk. A node
// names no term before it is written, acknowledges no entry before that, and as
// the leader counts no entry as agreed on before it has written it itself. What is
// agreed on stays in the log.
func (c *Core) notePosition(m *raftpb.Message) {
	p := c.seen[m.GetFrom()]
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
		p.Index = max(p.Index, m.GetCommit())
	case raftpb.MsgAppResp:
		if c.isLeader && m.GetTerm() == c.term && !m.GetReject() {
			p.Index = max(p.Index, min(m.GetIndex(), c.Commit()))
		}
	case raftpb.MsgVoteResp:
	default:
		return
	}
	p.Term = max(p.Term, m.GetTerm())
	c.seen[m.GetFrom()] = p
}

// Seen returns how far the disk of another node is at least, which says that it is
// in a term. A disk that is behind it is an old copy, or has lost what was written.
func (c *Core) Seen(id, term uint64) Position {
	p := c.seen[id]
	for other := range c.Others() {
		if other.ID == id && c.term >= term { // else a later leader may have taken entries back
			p.Index = max(p.Index, other.Match)
		}
	}
	return p
}

// TakePart ends the wait of a node that was made with Config.Waits.
func (c *Core) TakePart() { c.passive = false }
