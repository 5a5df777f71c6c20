package cluster

import (
	"slices"

	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
)

// Record formats, as nodes announce them. A legacy peer announces none.
const (
	extendedFormat = state.ExtendedSnapshotVersion
	ownFormat      = extendedFormat
)

var _ replica.Gate = (*Node)(nil)

// ExtendedRecords implements replica.Gate.
func (n *Node) ExtendedRecords() bool { return n.traits.extended.Load() }

// allowExtended ignores members that have not joined yet: admit checks them.
func (t *peerTable) allowExtended(v *view) bool {
	return v.Extended || len(v.Members) > 0 && !slices.ContainsFunc(v.Members, func(m state.Member) bool {
		return m.ID != 0 && t.of(m.ID).Format < extendedFormat
	})
}
