package state

import (
	"cmp"
	"slices"
	"time"

	"ticketing.example/cluster/replica"
)

// MaxKeys is how many keys may be held in a cluster (§7).
const MaxKeys = 65536

// AgreeWithin is how long the cluster may take to agree on a grant without an
// effect on leases. On the leader a lease starts when its grant is
// committed; so the lease ends by so much later than the
// grant's entry alone would say. The cluster's clock stands still while an entry
// takes longer (package core).
const AgreeWithin = 500 * time.Millisecond

// A Machine is the replicated state after the entry at Index. It belongs to one
// goroutine.
type Machine struct {
	index, term uint64
	counter     uint64        // the greatest token there was; 0: none yet
	termCounter uint64        // the counter when the term began: termCounter <= counter
	clock       time.Duration // of the last entry that had one
	members     []Member      // by name
	holds       holds
	extended    bool // an entry of the extended version was applied
	mixed       bool // likewise a grant beside another limit; implies extended
	parser      replica.Parser

	checkpoints [keptCheckpoints]checkpoint

	undo  []undo // of the entry that is being applied; reused
	spare []*hold
}

// New returns the state before the first entry of a log.
func New() *Machine { return &Machine{holds: newHolds()} }

// Index is the index of the entry that was applied last; 0: none.
func (m *Machine) Index() uint64 { return m.index }

// Term is the term of that entry.
func (m *Machine) Term() uint64 { return m.term }

// Counter is the greatest token that was granted (§5); a leader goes on from
// here.
func (m *Machine) Counter() uint64 { return m.counter }

// Clock is what the cluster's clock read when the last entry was proposed.
func (m *Machine) Clock() time.Duration { return m.clock }

// Format returns the oldest cluster format that can follow this log.
func (m *Machine) Format() int {
	switch {
	case m.mixed:
		return MixedSnapshotVersion
	case m.extended:
		return ExtendedSnapshotVersion
	}
	return SnapshotVersion
}

// Extended reports whether the log has had an extended record. From then on, only
// members that know the extended version can follow it.
func (m *Machine) Extended() bool { return m.extended }

// Len is how many keys are held. A shared key counts once for each holder.
func (m *Machine) Len() int { return m.holds.count }

// Get returns the token that holds a key exclusively, alone or as the first of a set, and
// its lease from the grant to the end.
func (m *Machine) Get(key []byte) (token uint64, lease time.Duration, ok bool) {
	h, ok := m.holds.keys[string(key)]
	if !ok {
		return 0, 0, false
	}
	return h.Token, h.Lease, true
}

// Held yields every hold, in the order of their tokens. Nothing
// may be applied meanwhile.
func (m *Machine) Held(yield func(Held) bool) {
	all := slices.AppendSeq(make([]Held, 0, m.Len()), m.holds.all())
	slices.SortFunc(all, func(a, b Held) int { return cmp.Compare(a.Token, b.Token) })
	slices.Values(all)(yield)
}
