package state

import (
	"fmt"
	"time"
)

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
		h.Ends = max(0, h.Ends-m.clock)
		if h.Key == PauseKey {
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
	}
	for _, h := range s.Holds {
		if err := m.holds.check(&h); err != nil {
			return nil, fmt.Errorf("a cluster cannot take over these %d locks: %w", len(s.Holds), err)
		}
		m.holds.add(&h)
	}
	return Load(m.Snapshot()) // Load validates the remaining invariants
}
