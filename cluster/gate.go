package cluster

import (
	"slices"

	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
)

// Record formats, as nodes announce them. A legacy peer announces none.
const (
	extendedFormat = state.ExtendedSnapshotVersion
	mixedFormat    = state.MixedSnapshotVersion
	ownFormat      = mixedFormat
)

var _ replica.Gate = (*Node)(nil)

// ExtendedRecords implements replica.Gate.
func (n *Node) ExtendedRecords() bool { return n.traits.extended.Load() }

// MixedLimits implements replica.MixingGate.
func (n *Node) MixedLimits() bool { return n.traits.mixed.Load() }

// allowsFormat reports whether records of a format may be written. It ignores members that have not joined yet: admit checks them.
func (t *peerTable) allowsFormat(v *view, format int) bool {
	return v.Format >= format || len(v.Members) > 0 && !slices.ContainsFunc(v.Members, func(m state.Member) bool {
		return m.ID != 0 && t.of(m.ID).Format < format
	})
}
