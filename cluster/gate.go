package cluster

import (
	"slices"

	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
)

// The formats of log records, which nodes announce in their hellos. An unknown record stops a node, so a
// newer format is used only once every member can read it. A legacy peer (legacy.go) announces none.
const (
	extendedFormat = state.ExtendedSnapshotVersion // adds key sets, shared holds and holder names
	mixedFormat    = state.MixedSnapshotVersion    // adds semaphore holders with different limits
	ownFormat      = mixedFormat                   // the newest format that this release reads
)

var _ replica.Gate = (*Node)(nil)

// ExtendedRecords implements replica.Gate.
func (n *Node) ExtendedRecords() bool { return n.traits.extended.Load() }

// MixedLimits implements replica.MixingGate.
func (n *Node) MixedLimits() bool { return n.traits.mixed.Load() }

// allowsFormat reports whether records of a format may be written: the log already has some, or every member
// can read them. It ignores members that have not joined yet, because admit checks those.
func (t *peerTable) allowsFormat(v *view, format int) bool {
	return v.Format >= format || len(v.Members) > 0 && !slices.ContainsFunc(v.Members, func(m state.Member) bool {
		return m.ID != 0 && t.of(m.ID).Format < format
	})
}
