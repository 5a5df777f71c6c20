package cluster

import (
	"slices"

	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
)

// The formats of log records. Each node announces the newest that it reads to its peers (hello.go), except
// version 0.1.0. An unknown record stops a node, so a newer format is used only once every member can read it.
const (
	extendedFormat = state.ExtendedSnapshotVersion // adds key sets, shared holds and holder names
	mixedFormat    = state.MixedSnapshotVersion    // adds semaphore holders with different limits
	ownFormat      = mixedFormat                   // the newest format that this version reads
)

var _ replica.Gate = (*Node)(nil)

// ExtendedRecords reports whether records of extendedFormat may be written.
func (n *Node) ExtendedRecords() bool { return n.agreement.extended.Load() }

// MixedLimits reports whether records of mixedFormat may be written.
func (n *Node) MixedLimits() bool { return n.agreement.mixed.Load() }

// allowsFormat reports whether records of a format may be written: the log already has some, or every member
// can read them. It ignores members that have not joined yet (ID 0), because admit checks those.
func (t *peerTable) allowsFormat(v *view, format int) bool {
	return v.Format >= format || len(v.Members) > 0 && !slices.ContainsFunc(v.Members, func(m state.Member) bool {
		return m.ID != 0 && t.of(m.ID).Format < format
	})
}
