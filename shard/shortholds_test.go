package shard

import (
	"testing"
	"time"
)

// holdFor takes keys, and releases them after d.
func (o *observedShards) holdFor(t *testing.T, keys string, limit uint16, d time.Duration) {
	t.Helper()
	a := o.acquire(keys, limit, 0)
	o.advance(d)
	s := o.shardOf(a.Key)
	if !s.ReleaseSet(o.now, a.Key, a.Hash, a.Set, s.budgets.Tokens.Last(), ByRelease) {
		t.Fatalf("%q was not held", keys)
	}
	o.advance(0)
}

func TestWhichShortHoldsAreNoted(t *testing.T) {
	for _, c := range []struct {
		keys  string
		limit uint16
		held  time.Duration
		notes int
	}{
		{"a", 1, 0, 1},
		{"a", 1, time.Second - 1, 1},
		{"a", 3, 0, 1},
		{"a", 1, time.Second, 0}, // its note is an ordinary one
		{"a/1", 1, 0, 0},
		{"c", 1, 0, 0},
		{"a b", 1, 0, 0},
	} {
		o := newObservedShards()
		o.holdFor(t, c.keys, c.limit, c.held)
		if len(o.shortHolds) != c.notes {
			t.Errorf("%+v: noted %q", c, o.shortHolds)
		}
	}
}

func TestShortHoldsAreRationedByKey(t *testing.T) {
	o := newObservedShards()
	check := func(keys string, holds, want int) {
		t.Helper()
		o.shortHolds = nil
		for range holds {
			o.holdFor(t, keys, 1, 0)
		}
		if len(o.shortHolds) != want {
			t.Errorf("%d of %d holds of %q were noted, want %d", len(o.shortHolds), holds, keys, want)
		}
	}
	o.holdFor(t, "a", 1, time.Second)
	check("a/1", 20, 0)
	check("a b", 20, 0)
	check("a", 20, 10) // none of the above has used its ration
	check("b", 20, 10)
	o.advance(time.Minute - 1)
	check("a", 1, 0)
	o.advance(1)
	for range 30 {
		check("a", 1, 1)
		o.advance(6 * time.Second)
	}
}

type noteCounter int

func (c *noteCounter) Observe(Note) { *c++ }

func TestShortHoldsAllocateNothingAndOutlastALossOfLeadership(t *testing.T) {
	var notes noteCounter
	s := New(Config{MaxWaiters: 1, Budgets: NewBudgets(10, 10), Loops: 1, Journal: true, Observer: &notes, Groups: testGroups}, start)
	s.Abandon(start)
	s.journal = nil // nothing here commits its records
	now, a := start, Attempt{Key: []byte("a"), LeaseSeconds: 30}
	allocs := testing.AllocsPerRun(99, func() {
		now = now.Add(time.Second)
		_, token := s.Acquire(now, &a)
		s.Release(now, a.Key, a.Hash, token)
	})
	if allocs != 0 || notes != 20 {
		t.Errorf("100 holds in 100 s: %v allocations each, %d notes", allocs, notes)
	}
}
