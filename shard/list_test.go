package shard

// This file tests the queries of operators. TestPrograms checks List, in model.compareList.

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"time"

	"ticketing.example/lease"
)

func TestLookShowsAHoldAndItsFirstWaiters(t *testing.T) {
	const (
		hash        = 7
		holderOwner = 1 << 40 // owners have 64 bits
		waiters     = 4
	)
	s := newShard(limits{queue: 100, keys: 100, waiters: 100})
	key := []byte("deploy")
	// A client arrives each second. The first is granted the key.
	var arrivals []Waiting
	for n := range 1 + waiters {
		at := start.Add(time.Duration(n) * time.Second)
		a := Attempt{Key: key, Hash: hash, Owner: holderOwner + uint64(n), Connection: uint32(n + 1), Wait: attemptWaitSeconds * time.Second, LeaseSeconds: attemptLeaseSeconds}
		arrivals = append(arrivals, Waiting{Owner: a.Owner, Connection: a.Connection, Since: at, Deadline: at.Add(attemptWaitSeconds * time.Second)})
		s.Acquire(at, &a)
	}
	queue := arrivals[1:]
	now := start.Add(5 * time.Second)

	for _, most := range []int{0, waiters - 1, waiters, 100} {
		t.Run(fmt.Sprintf("at most %d waiters", most), func(t *testing.T) {
			var got []Waiting
			h, held := s.Look(now, key, hash, most, func(w *Waiting) { got = append(got, *w) })
			wantEqual(t, "held", held, true)
			wantEqual(t, "Hold.Owner", h.Owner, holderOwner)
			wantEqual(t, "Hold.Connection", h.Connection, 1)
			wantEqual(t, "Hold.Waiters", h.Waiters, waiters)
			wantEqual(t, "Hold.WaitingSince", h.WaitingSince, queue[0].Since)
			if want := queue[:min(most, waiters)]; !slices.Equal(got, want) {
				t.Errorf("the waiters are %+v, want %+v", got, want)
			}
		})
	}
	t.Run("a free key with the same hash", func(t *testing.T) {
		_, held := s.Look(now, []byte("other"), hash, 1, nil)
		wantEqual(t, "held", held, false)
	})
	t.Run("at the expiry of the lease", func(t *testing.T) {
		_, held := s.Look(start.Add(attemptLease), key, hash, 0, nil)
		wantEqual(t, "held", held, false)
	})
}

// Hold.GaveUp shows that a key is in demand although nobody waits for it: it is when a client last gave up on the
// current hold, by a failed try-lock, a timeout or a disconnect.
func TestGaveUpIsWhenAClientLastStoppedWaiting(t *testing.T) {
	const (
		hash      = 7
		tolerance = 1100 * time.Millisecond // GaveUp may be this much too early
	)
	s := newShard(limits{queue: 100, keys: 100, waiters: 100})
	key := []byte("deploy")
	now := start
	acquireAfter := func(d time.Duration, waitSeconds uint8) uint64 {
		now = now.Add(d)
		_, token := s.Acquire(now, &Attempt{Key: key, Hash: hash, Wait: time.Duration(waitSeconds) * time.Second, LeaseSeconds: 200})
		return token
	}
	gaveUp := func() lease.Instant {
		checkState(t, s)
		h, _ := s.Look(now, key, hash, 0, nil)
		return h.GaveUp
	}
	wantGaveUp := func(when string, want lease.Instant) {
		t.Helper()
		if got := gaveUp(); got > want || got < want.Add(-tolerance) {
			t.Errorf("GaveUp %s is %v, want %v", when, got.Sub(start), want.Sub(start))
		}
	}

	token := acquireAfter(0, noWait)
	wantEqual(t, "GaveUp of a new hold", gaveUp(), 0)

	acquireAfter(10*time.Second, noWait)
	wantGaveUp("after a failed try-lock", now)
	acquireAfter(20*time.Second, noWait)
	wantGaveUp("after a second failed try-lock", now)

	const waitSeconds = 30
	acquireAfter(time.Second, waitSeconds)
	deadline := now.Add(waitSeconds * time.Second)
	acquireAfter(time.Second, noWait)
	wantEqual(t, "GaveUp while a client waits", gaveUp(), 0)
	now = deadline.Add(time.Second)
	s.Advance(now)
	s.ClearEvents()
	wantGaveUp("after a timeout", deadline)
	acquireAfter(time.Second, noWait)
	wantGaveUp("after a timeout and a failed try-lock", now)

	acquireAfter(10*time.Second, waitSeconds)
	now = now.Add(10 * time.Second)
	s.RemoveWaiters(now, Session{})
	wantGaveUp("after a waiter's disconnect", now)

	s.releaseKey(now, key, hash, token)
	acquireAfter(0, noWait)
	wantEqual(t, "GaveUp of the next hold", gaveUp(), 0)
}

// BenchmarkList measures one batch of List among a million held keys, which is how long it blocks an event loop.
func BenchmarkList(b *testing.B) {
	s := newBench()
	s.hold(1_000_000)
	report := reportCPU(b)
	cursor := uint32(0)
	for b.Loop() {
		cursor = s.List(s.now, cursor, ListPiece, func(h *Hold) { s.sink += binary.LittleEndian.Uint64(h.Key) })
	}
	report()
}
