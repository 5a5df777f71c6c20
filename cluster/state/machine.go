package state

import (
	"slices"
	"time"

	"ticketing.example/internal/replica"
)

// MaxKeys is how many keys may be held in a cluster (§7).
const MaxKeys = 65536

// AgreeWithin is the time allowed for committing a grant. A grant's log entry is stamped before it commits, but
// the leader starts the lease only at the commit. So the replicated expiry adds AgreeWithin, and the lease clock,
// which gives those stamps, pauses while a commit takes longer (package core).
const AgreeWithin = 500 * time.Millisecond

// A Machine is the replicated state (locks, token counter and members) after the entry at Index. It is not
// safe for concurrent use.
type Machine struct {
	index, term uint64
	counter     uint64        // the greatest token granted; 0 before the first
	termCounter uint64        // the counter when the term began; the term's grants must exceed it
	clock       time.Duration // the highest reading of the lease clock in an applied entry
	members     []Member      // sorted by name
	holds       holds
	parser      replica.Parser

	checkpoints [keptCheckpoints]checkpoint // recent hashes of the state

	undo []undo // changes made by the entry being applied; reused
}

// New returns the state before the first entry of a log.
func New() *Machine { return &Machine{holds: newHolds()} }

// Index returns the index of the last applied entry, or 0.
func (m *Machine) Index() uint64 { return m.index }

// Term returns the term of the last applied entry.
func (m *Machine) Term() uint64 { return m.term }

// Counter returns the greatest fencing token granted (§5). A new leader continues from it.
func (m *Machine) Counter() uint64 { return m.counter }

// Clock returns the log's lease clock: the highest reading in the applied entries, except those that misfit. It
// never falls.
func (m *Machine) Clock() time.Duration { return m.clock }

// Len returns how many keys are held. A shared key counts once for each holder.
func (m *Machine) Len() int { return m.holds.count }

// Get returns the token and the total lease of the exclusive hold whose only or first key is key.
func (m *Machine) Get(key []byte) (token uint64, lease time.Duration, ok bool) {
	i, ok := m.holds.exclusive[string(key)]
	if !ok {
		return 0, 0, false
	}
	h := m.holds.pages.at(i)
	return h.Token, h.Lease, true
}

// Held yields every hold, in token order. No entry may be applied meanwhile.
func (m *Machine) Held(yield func(Held) bool) {
	yieldByToken(slices.Collect(m.holds.pages.list.all), yield)
}
