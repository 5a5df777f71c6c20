package cluster

import (
	"sync"
	"testing"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
)

// A stand-in for the lock server above a node.

// fakeServer stands in for the event loops, and records what its node tells it.
type fakeServer struct {
	mu             sync.Mutex
	changed        chan struct{}           // closed and replaced at each change
	epoch          uint64                  // 0 while the server does not lead
	inheritedHolds map[string]replica.Held // the holds that Lead has passed; later grants are not added
	lastToken      uint64                  // set by Lead, and raised by submitGrant
	submittedSeq   uint64                  // the last turn that was submitted
	confirmedSeq   uint64                  // the last turn that was confirmed
	deposed        []replica.Deposed       // one for each call of Depose
	leaderAddr     string                  // the client address that Follow has passed
}

// newFakeServer returns a server that does not lead.
func newFakeServer() *fakeServer { return &fakeServer{changed: make(chan struct{})} }

// update runs f under the mutex, and wakes the callers of await.
func (s *fakeServer) update(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *fakeServer) Lead(epoch uint64, state replica.State) error {
	s.update(func() {
		s.epoch, s.lastToken, s.inheritedHolds = epoch, state.Counter, map[string]replica.Held{}
		for held := range state.Keys {
			s.inheritedHolds[held.Key] = held
		}
	})
	return nil
}

func (s *fakeServer) Confirm(_ int, seq uint64) { s.update(func() { s.confirmedSeq = seq }) }

func (s *fakeServer) Depose(_ uint64, d replica.Deposed) {
	s.update(func() { s.epoch = 0; s.deposed = append(s.deposed, d) })
}

func (s *fakeServer) Follow(leader string) { s.update(func() { s.leaderAddr = leader }) }

// await waits until ok, which runs under the mutex, returns true. A timeout fails the test.
func (s *fakeServer) await(t *testing.T, what string, ok func(*fakeServer) bool) {
	t.Helper()
	deadline := time.After(servertest.Timeout)
	for {
		s.mu.Lock()
		done, changed := ok(s), s.changed
		s.mu.Unlock()
		if done {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatalf("%s: not after %v", what, servertest.Timeout)
		}
	}
}
