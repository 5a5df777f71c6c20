package shard

// A hold released within a second is short. It is noted in the operators' history only if KEY_GROUPS lists its exact
// key, here "a" and "b", or has it in an election. Each group has a ration of notes.

import (
	"strconv"
	"testing"
	"time"

	"ticketing.example/internal/config/keygroup"
)

// ration is how many short holds of one key are noted in a minute.
const ration = 10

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
	const tooMany = 2 * ration
	wantEqual(t, "the number of notes for 20 holds of a/1", notesFor(tooMany, "a/1"), 0)
	wantEqual(t, "the number of notes for 20 holds of a set", notesFor(tooMany, "a b"), 0)
	wantEqual(t, "the number of notes for 20 holds of a", notesFor(tooMany, "a"), ration)
	wantEqual(t, "the number of notes for 20 holds of b", notesFor(tooMany, "b"), ration)

	// The ration is renewed after a minute, and suffices for holds at exactly its rate.
	o.advance(time.Minute - 1)
	wantEqual(t, "the number of notes for a hold 1 ns before the minute is over", notesFor(1, "a"), 0)
	o.advance(1)
	for range 3 * ration {
		wantEqual(t, "the number of notes for one of 10 holds a minute", notesFor(1, "a"), 1)
		o.advance(time.Minute / ration)
	}
}

func TestShortTermsOfAnElectionShareOneRation(t *testing.T) {
	var notes noteCounter
	groups := keygroup.NewTable(keygroup.Group{Prefix: "shard/", Leader: true})
	s := New(Config{MaxWaiters: 1, Budgets: NewBudgets(10, 10), Loops: 1, Observer: &notes, Groups: groups}, start)
	for i := range 2 * ration {
		a := Attempt{Key: []byte("shard/" + strconv.Itoa(i)), LeaseSeconds: 30}
		_, token := s.Acquire(start, &a)
		s.releaseKey(start, a.Key, a.Hash, token)
	}
	wantEqual(t, "the number of notes", notes, ration)
}

// noteCounter is an Observer that does not allocate.
type noteCounter int

func (c *noteCounter) Observe(Note) { *c++ }

// newShardAfterLostLeadership returns a cluster's shard that Abandon has rebuilt.
func newShardAfterLostLeadership(notes *noteCounter) *Shard {
	s := New(Config{MaxWaiters: 1, Budgets: NewBudgets(10, 10), Loops: 1, Journal: true, Observer: notes, Groups: testGroups}, start)
	s.Abandon(start)
	s.journal = nil // nothing here commits its records
	return s
}

// shortHolder returns a function that lets a second pass, and then acquires and releases "a".
func shortHolder(s *Shard) (holdOnce func()) {
	now := start
	a := Attempt{Key: []byte("a"), LeaseSeconds: 30}
	return func() {
		now = now.Add(time.Second)
		_, token := s.Acquire(now, &a)
		s.releaseKey(now, a.Key, a.Hash, token)
	}
}

func TestShortHoldsAreStillNotedAfterALossOfLeadership(t *testing.T) {
	const holds, minutesBegun = 100, 2 // at one hold a second
	var notes noteCounter
	holdOnce := shortHolder(newShardAfterLostLeadership(&notes))
	for range holds {
		holdOnce()
	}
	wantEqual(t, "the number of notes", notes, minutesBegun*ration)
}

func TestShortHoldsAllocateNothing(t *testing.T) {
	const holds, warmUps = 100, 1 // AllocsPerRun adds a run to warm up
	holdOnce := shortHolder(newShardAfterLostLeadership(new(noteCounter)))
	wantEqual(t, "the number of allocations per hold", testing.AllocsPerRun(holds-warmUps, holdOnce), 0)
}
