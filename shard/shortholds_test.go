package shard

// A hold that is released within a second is short, and usually gets no note in the operators' history. The exception
// is a key that KEY_GROUPS lists, here "a" and "b". Each such key has a ration of 10 notes a minute.

import (
	"testing"
	"time"
)

// holdFor acquires a key or a set, and releases it after d.
func (o *observedNode) holdFor(t *testing.T, keys string, limit uint16, d time.Duration) {
	t.Helper()
	a := o.acquire(keys, limit, noWait)
	o.advance(d)
	o.release(t, a)
}

func TestShortHoldIsNotedOnlyForAListedKey(t *testing.T) {
	for _, c := range []struct {
		name      string
		keys      string
		limit     uint16
		held      time.Duration
		wantNotes int
	}{
		{name: "listed key", keys: "a", limit: 1, wantNotes: 1},
		{name: "listed key, just under a second", keys: "a", limit: 1, held: time.Second - 1, wantNotes: 1},
		{name: "listed semaphore", keys: "a", limit: 3, wantNotes: 1},
		{name: "a second is not short", keys: "a", limit: 1, held: time.Second, wantNotes: 0},
		{name: "another key of the group", keys: "a/1", limit: 1, wantNotes: 0},
		{name: "key without a group", keys: "c", limit: 1, wantNotes: 0},
		{name: "set of listed keys", keys: "a b", limit: 1, wantNotes: 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := newObservedNode()
			o.holdFor(t, c.keys, c.limit, c.held)
			wantEqual(t, "the number of notes of short holds", len(o.shortHolds), c.wantNotes)
		})
	}
}

func TestShortHoldsAreRationedByKey(t *testing.T) {
	const ration = 10 // notes a minute
	o := newObservedNode()
	notesFor := func(holds int, keys string) int {
		t.Helper()
		o.shortHolds = nil
		for range holds {
			o.holdFor(t, keys, oneHolder, 0)
		}
		return len(o.shortHolds)
	}

	// A long hold, other keys of the group, and sets do not use the ration of "a".
	o.holdFor(t, "a", oneHolder, time.Second)
	wantEqual(t, "the number of notes for 20 holds of a/1", notesFor(20, "a/1"), 0)
	wantEqual(t, "the number of notes for 20 holds of a set", notesFor(20, "a b"), 0)
	wantEqual(t, "the number of notes for 20 holds of a", notesFor(20, "a"), ration)
	wantEqual(t, "the number of notes for 20 holds of b", notesFor(20, "b"), ration)

	// The ration is renewed after a minute, and suffices for holds at exactly its rate.
	o.advance(time.Minute - 1)
	wantEqual(t, "the number of notes for a hold 1 ns before the minute is over", notesFor(1, "a"), 0)
	o.advance(1)
	for range 3 * ration {
		wantEqual(t, "the number of notes for one of 10 holds a minute", notesFor(1, "a"), 1)
		o.advance(time.Minute / ration)
	}
}

// noteCounter is an Observer that does not allocate.
type noteCounter int

func (c *noteCounter) Observe(Note) { *c++ }

// Noting a short hold allocates nothing, and still works after Abandon has rebuilt the shard.
func TestShortHoldsAllocateNothingAndOutlastALossOfLeadership(t *testing.T) {
	var notes noteCounter
	s := New(Config{MaxWaiters: 1, Budgets: NewBudgets(10, 10), Loops: 1, Journal: true, Observer: &notes, Groups: testGroups}, start)
	s.Abandon(start)
	s.journal = nil // nothing here commits its records

	now := start
	a := Attempt{Key: []byte("a"), LeaseSeconds: 30}
	allocs := testing.AllocsPerRun(99, func() { // and one run to warm up
		now = now.Add(time.Second)
		_, token := s.Acquire(now, &a)
		s.Release(now, a.Key, a.Hash, token)
	})
	wantEqual(t, "the number of allocations per hold", allocs, 0)
	wantEqual(t, "the number of notes for 100 holds in 100 s, which is two rations,", notes, 20)
}
