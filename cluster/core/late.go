package core

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// An entry commits as soon as a quorum has it. A follower whose acknowledgement arrives after that is "late".
// The transport may briefly delay entries for a late follower, so that one message, one fsync and one
// acknowledgement cover several. Each tick clears the marks: the next entry then goes to all followers at
// once, and shows which are fastest now.

// IsLate reports whether the last entry that a node acknowledged was committed without it.
func (c *Core) IsLate(id uint64) bool { return c.late[id] }

// noteLate updates a follower's mark from an acknowledgement, before Raft sees it. It ignores duplicates.
func (c *Core) noteLate(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgAppResp || m.GetReject() {
		return
	}
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if id == m.GetFrom() && m.GetIndex() > p.Match {
			c.late[id] = m.GetIndex() <= c.Commit()
		}
	})
}
