package state

import (
	"fmt"
	"strings"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
)

// PauseKey is a pseudo-key that is held while no key may be granted. Such a pause follows a disaster
// recovery, because clients may hold locks that the state lacks. No client can name this key. Storing the
// pause as a hold replicates and times it like any lease.
const PauseKey = "\npause"

// MaxPlainLease is the longest lease that an acquire can ask for.
const MaxPlainLease = codec.MaxLease * time.Second

// KindResume is the kind of a log entry that ends the pause, if there is one.
const KindResume byte = 'r'

// EncodeResume appends an entry of KindResume.
func EncodeResume(dst []byte, clock time.Duration) []byte {
	return appendHeader(dst, &Header{Kind: KindResume, Clock: clock})
}

// Pause returns the time on the lease clock until which no key may be granted. ok is false if there is no pause.
func (m *Machine) Pause() (until time.Duration, ok bool) {
	i, ok := m.holds.exclusive[PauseKey]
	if !ok {
		return 0, false
	}
	return m.holds.pages.at(i).Ends, true
}

func (m *Machine) resume() {
	if i, ok := m.holds.exclusive[PauseKey]; ok {
		m.holds.remove(i)
	}
}

// Seed is the state that a new cluster inherits from a single node or from a lost cluster.
type Seed struct {
	Counter uint64        // new tokens are greater than this
	Holds   []Held        // Ends, a lease's expiry, counts from the start of the cluster
	Pause   time.Duration // how long the new cluster grants nothing
}

// Seed returns the machine's counter, holds and pause.
func (m *Machine) Seed() Seed {
	s := Seed{Counter: m.counter}
	for h := range m.Held {
		if h.Ends = max(0, h.Ends-m.clock); h.Key == PauseKey {
			s.Pause = h.Ends
		} else {
			s.Holds = append(s.Holds, h)
		}
	}
	return s
}

// NewFrom returns a new cluster's initial state, built from a seed.
func NewFrom(s Seed) (*Machine, error) {
	m := New()
	m.counter = s.Counter
	if s.Pause > 0 {
		m.counter++
		m.holds.add(&Held{Key: PauseKey, Token: m.counter, Lease: max(s.Pause, time.Second), Ends: s.Pause})
		m.extended = true // selects the newer format, because an older version would ignore the pause
	}
	for _, h := range s.Holds {
		// Choose the format: mixed if a semaphore's holders have different limits, extended for anything but
		// anonymous exclusive locks on one key.
		// A hold that fails the first check may fit if limits can differ. Any other conflict fails the second too.
		m.mixed = m.mixed || m.holds.check(&h, false) != nil
		if err := m.holds.check(&h, m.mixed); err != nil {
			return nil, fmt.Errorf("a cluster cannot take over these %d locks: %w", len(s.Holds), err)
		}
		m.holds.add(&h)
		m.extended = m.extended || h.Terms != replica.Terms{} || strings.Contains(h.Key, " ")
	}
	return Load(m.Snapshot()) // Load validates the remaining invariants
}
