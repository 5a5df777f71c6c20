package core

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/state"
)

// Sorting and encoding a full state takes tens of milliseconds, in which the core's goroutine would commit nothing.
// So the core only freezes the state, and its caller encodes it on another goroutine. To Raft, a snapshot that is
// sent afterwards is a message that the network has delayed.

// PendingSnapshot is a snapshot that is not encoded yet. Any goroutine may use it.
type PendingSnapshot struct {
	metadata *raftpb.SnapshotMetadata
	state    *state.Frozen
	messages []*raftpb.Message // those that wait for it
}

// Encode returns the snapshot.
func (p *PendingSnapshot) Encode() *raftpb.Snapshot {
	return &raftpb.Snapshot{Metadata: p.metadata, Data: p.state.Snapshot()}
}

// Messages encodes a Ready.Outgoing, and returns the messages that carry it.
func (p *PendingSnapshot) Messages() []*raftpb.Message {
	s := p.Encode()
	for _, m := range p.messages {
		m.Snapshot = s
	}
	return p.messages
}

func (c *Core) freeze() *PendingSnapshot {
	metadata := &raftpb.SnapshotMetadata{Index: new(c.machine.Index()), Term: new(c.machine.Term()), ConfState: c.conf}
	return &PendingSnapshot{metadata: metadata, state: c.machine.Freeze()}
}

func isSnapshot(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgSnap }

// refreshSnapshots moves outgoing snapshots to Ready.Outgoing, with the current state. The snapshot in Storage may have
// no data, or be so old that its configuration lacks the recipient.
func (c *Core) refreshSnapshots() {
	r := &c.ready
	if !slices.ContainsFunc(r.Messages, isSnapshot) {
		return
	}
	fresh := c.freeze()
	for _, m := range r.Messages {
		if isSnapshot(m) {
			fresh.messages = append(fresh.messages, m)
		}
	}
	r.Messages, r.Outgoing = slices.DeleteFunc(r.Messages, isSnapshot), fresh
}

// BeginSnapshot starts a snapshot of the state for the disk. Storage gets only its metadata. It must not be called
// between Ready and Persisted. It returns nil if nothing has been applied since the last one.
func (c *Core) BeginSnapshot() (*PendingSnapshot, error) {
	_, err := c.storage.CreateSnapshot(c.machine.Index(), c.conf, nil)
	if errors.Is(err, raft.ErrSnapOutOfDate) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return c.freeze(), nil
}

// Compact discards the in-memory entries up to and including index, which a snapshot on disk must cover.
func (c *Core) Compact(index uint64) {
	_ = c.storage.Compact(index) // fails only if they are already compacted
}
