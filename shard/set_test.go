package shard

// This file tests sets (keys that are granted together) and shared holds (semaphores and read locks), mostly in the
// simulation of world_test.go.

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"ticketing.example/internal/replica"
)

// Whatever clients do and however mail is delayed, no key has too many holders, waiters are granted in order, sets
// do not deadlock, and nothing leaks. worldchecks_test.go has these rules.
func TestSetsAndSharedHoldsOnSeveralShards(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		seed := rapid.Uint64().Draw(t, "seed")
		d := deployment(rapid.Bool().Draw(t, "cluster"))
		runWorld(t, seed, d, noBug)
	})
}

// panicker is a failer that panics with its message, for a test that expects a failure.
type panicker struct{}

func (panicker) Helper()                           {}
func (panicker) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// The simulation is strict enough to fail if the records of sets are replicated wrongly, or a permit is not renewed.
func TestInjectedBugsAreFound(t *testing.T) {
	for bug, want := range map[injectedBug]string{
		mailBeforeRecords: "does not fit the state",
		oneRecordPerKey:   "want the whole set",
		firstPermitOnly:   "the inspection of",
	} {
		t.Run(string(bug), func(t *testing.T) {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("the simulation's failure is %q, want one that contains %q", got, want)
				}
			}()
			for seed := range uint64(10) {
				runWorld(panicker{}, seed, inCluster, bug)
			}
		})
	}
}

func TestEachSharedHoldCountsAsAnActiveKey(t *testing.T) {
	const maxKeys = 3
	s := newShard(limits{queue: 10, keys: maxKeys, waiters: 10})
	var token uint64
	for range maxKeys {
		token = wantAcquire(t, s, start, readLock("k"), Granted)
	}
	wantAcquire(t, s, start, readLock("k"), BusyKeys)
	wantRelease(t, s, start, "k", token, Released)
	wantAcquire(t, s, start, readLock("k"), Granted)
}

// Each reader counts as an active key, so the limit on keys can keep one waiting although no writer has its key.
// Once there is room, the next sweep grants it.
func TestReadersAreGrantedWhenTheAdmissionOfKeysReopens(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 2, waiters: 10})
	writer := wantAcquire(t, s, start, attempt("k"), Granted)
	other := wantAcquire(t, s, start, attempt("other"), Granted)
	wantAcquire(t, s, start, readLock("k"), Parked)
	wantAcquire(t, s, start, readLock("k"), Parked)
	wantRelease(t, s, start, "k", writer, Released) // makes room for only one reader
	wantRelease(t, s, start, "other", other, Released)
	s.Advance(start.Add(sweepInterval))
	wantEqual(t, "the number of granted readers", s.Counters().Handovers, 2)
}

func TestSetsAndSharedHoldsAllocateNothing(t *testing.T) {
	w := &world{now: start}
	w.boot(NewBudgets(100, 100))
	// deliverAllMail replaces world.settle, whose own allocations would be counted.
	deliverAllMail := func() {
		const rounds = 8 // a request and a reply for each of four keys
		for range rounds {
			for _, s := range w.shards {
				s.Deliver(start)
				for _, m := range s.TakeMail() {
					w.shards[m.To].Receive(start, m)
				}
				s.ClearEvents()
			}
		}
	}
	for _, kind := range []holdKind{{name: "set", keys: "a b c d", limit: 1}, {name: "semaphore", keys: "a", limit: 5}} {
		t.Run(kind.name, func(t *testing.T) {
			s := w.home([]byte(kind.keys))
			a := s.attemptOn([]byte(kind.keys))
			a.Limit = kind.limit
			a.LeaseSeconds = 5
			a.Client = replica.NewClient([16]byte{}, clientName)
			allocs := testing.AllocsPerRun(100, func() {
				s.Acquire(start, &a)
				deliverAllMail()
				released := s.Release(start, a.Key, a.Hash, a.Set, s.budgets.Tokens.Last(), ByRelease)
				wantEqual(t, "the result of the release", released, true)
				deliverAllMail()
			})
			wantEqual(t, "the number of allocations per acquire and release", allocs, 0)
		})
	}
}
