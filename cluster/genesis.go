package cluster

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/state"
)

// writeFirstSnapshot hands a new cluster's first snapshot to the Raft goroutine, which stores it. It stops the node
// if the members are invalid.
func (l *links) writeFirstSnapshot(initial *initialCluster) {
	n := l.node
	firstToken := n.cfg.addRandomOffset(initial.firstToken)
	snapshot, err := genesis(state.Seed{Counter: firstToken - 1}, initial.members)
	if err != nil {
		n.stop(fmt.Errorf("CLUSTER_PEERS: %w", err))
		return
	}
	n.log.Info("bootstrapping a new cluster", "peers", n.cfg.peersText(), "missing", initial.missing)
	l.hasBootstrapped = true // so the bid is never withdrawn
	n.inbox.call(func(d *driver) { d.core.Found(snapshot) })
}

// genesis returns a cluster's first snapshot. A member whose node ID is still unknown (0) gets no vote until
// it joins.
func genesis(seed state.Seed, members []state.Member) (*raftpb.Snapshot, error) {
	m, err := state.NewFrom(seed)
	if err != nil {
		return nil, err
	}
	conf := &raftpb.ConfState{}
	for _, member := range members {
		if err := m.Apply(m.Index()+1, 1, state.EncodeMember(nil, state.Header{}, member)); err != nil {
			return nil, err
		}
		if member.ID != 0 {
			conf.Voters = append(conf.Voters, member.ID)
		}
	}
	slices.Sort(conf.Voters)
	return &raftpb.Snapshot{Data: m.Snapshot(), Metadata: &raftpb.SnapshotMetadata{
		Index: new(m.Index()), Term: new(m.Term()), ConfState: conf,
	}}, nil
}

const (
	maxFirstToken = 9_000_000_000_000_000_000 // the limit of FIRST_TOKEN, as in package loop
	randomOffsets = 1 << 24                   // small, because with FIRST_TOKEN=1 users may store a cluster's tokens in 32 bits
)

// addRandomOffset makes it unlikely that a cluster grants a key with the same token as a lost one did. The old
// holder's renewal or release would otherwise match the new lock.
func (c *Config) addRandomOffset(firstToken uint64) uint64 {
	if firstToken >= maxFirstToken {
		return firstToken
	}
	offsets := cmp.Or(c.randomOffsets, randomOffsets)
	offsetsWithinLimit := maxFirstToken - firstToken + 1
	return firstToken + storage.UniqueNumber()%min(offsets, offsetsWithinLimit)
}
