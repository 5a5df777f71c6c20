package shard

// This file tests when a shard notices expired leases. A key with waiters has a timer. The others are left to the
// sweep: a pass over all keys every 5 s, in batches.

import (
	"fmt"
	"testing"
	"time"

	"ticketing.example/lease"
)

// betweenSweeps is the time from one pass to the next, as protocol.md §7 specifies it.
const betweenSweeps = 5 * time.Second

// wantNext checks when the shard asks to be woken.
func wantNext(t *testing.T, s *Shard, want lease.Instant) {
	t.Helper()
	wantEqual(t, "Next()", s.Next(), want)
}

// The sweep runs 5 s after the first key was granted, then every 5 s, and never in an empty shard.
func TestSweepRunsEvery5SecondsWhileThereAreKeys(t *testing.T) {
	second := func(n int) lease.Instant { return start.Add(time.Hour + time.Duration(n)*time.Second) }
	s := newShard(limits{queue: 10, keys: 100, waiters: 100})
	wantNext(t, s, lease.Never)

	a := attempt("a")
	a.LeaseSeconds = 12
	token := wantAcquire(t, s, second(0), a, Granted) // expires at second 12
	wantNext(t, s, second(5))
	wantAcquire(t, s, second(1), attempt("b"), Granted) // expires at second 21
	for _, sweep := range []struct{ second, keysBefore, keysAfter int }{
		{second: 5, keysBefore: 2, keysAfter: 2},
		{second: 10, keysBefore: 2, keysAfter: 2},
		{second: 15, keysBefore: 2, keysAfter: 1},
		{second: 20, keysBefore: 1, keysAfter: 1},
	} {
		due := second(sweep.second)
		wantNext(t, s, due)
		s.Advance(due - 1)
		wantNext(t, s, due)
		wantEqual(t, fmt.Sprint("Keys() 1 ns before second ", sweep.second), s.Keys(), sweep.keysBefore)
		s.Advance(due)
		wantEqual(t, fmt.Sprint("Keys() at second ", sweep.second), s.Keys(), sweep.keysAfter)
	}
	s.Advance(second(25))
	wantNext(t, s, lease.Never)
	wantRelease(t, s, second(25), "a", token, NotHeld)

	// The next key starts a new schedule.
	token = wantAcquire(t, s, second(26), attempt("c"), Granted)
	wantNext(t, s, second(31))
	wantRelease(t, s, second(26), "c", token, Released)
	wantNext(t, s, lease.Never)
}

func TestSweptHoldCountsUntilItsExpiryNotUntilTheSweep(t *testing.T) {
	const shortLeaseSeconds = 12 // expires between two sweeps, as does the other lease
	s := newShard(limits{queue: 10, keys: 100, waiters: 100})
	now := start.Add(time.Hour)
	a := attempt("a")
	a.LeaseSeconds = shortLeaseSeconds
	token := wantAcquire(t, s, now, a, Granted)
	wantAcquire(t, s, now.Add(time.Second), attempt("b"), Granted)
	for range attemptLease/betweenSweeps + 1 {
		now = now.Add(betweenSweeps)
		s.Advance(now)
	}
	wantRelease(t, s, now, "a", token, NotHeld) // a late release must not count the hold again

	c := s.Counters()
	wantEqual(t, "Counters.Expiries", c.Expiries, 2)
	wantEqual(t, "the sum of Counters.HoldNanos", time.Duration(c.HoldNanos.SumNanos), shortLeaseSeconds*time.Second+attemptLease)
}

// A pass over many keys removes exactly the expired ones. So that it does not block the event loop, it works in
// batches a millisecond apart, each of which scans and frees a bounded number of keys.
func TestSweepWorksInBoundedBatches(t *testing.T) {
	const (
		keys     = 20_000
		expired  = keys / 2
		live     = keys - expired
		maxFrees = sweepFrees + sweepStep // exclusive; a batch checks its count only after each step
	)
	s := newShard(limits{queue: 10, keys: 1 << 20, waiters: 100})
	leaseSeconds := []uint8{1, 1, 250, 250} // half expire before the first pass, and half outlast the test
	for n := range keys {
		a := attempt(fmt.Sprint(n))
		a.LeaseSeconds = leaseSeconds[n%len(leaseSeconds)]
		wantAcquire(t, s, start, a, Granted)
	}

	// The first pass is limited by how many keys a batch may free.
	now := start.Add(betweenSweeps)
	delays := 0 // between batches
	for {
		wantNext(t, s, now)
		before := s.Keys()
		s.Advance(now)
		wantAtMost(t, "the number of keys that one batch frees", before-s.Keys(), maxFrees-1)
		if s.Next() > now.Add(sweepBatchDelay) {
			break
		}
		now = now.Add(sweepBatchDelay)
		delays++
	}
	wantNext(t, s, now.Add(betweenSweeps))
	wantEqual(t, "Keys() after the first pass", s.Keys(), live)
	wantEqual(t, "Budgets.Keys.Used() after the first pass", s.budgets.Keys.Used(), live)
	wantAtLeast(t, "the number of delays in the first pass", delays, expired/maxFrees)
	wantAtMost(t, "the number of delays in the first pass", delays, expired/sweepFrees+keys/sweepBatch)

	// The second pass frees nothing, and is limited by how many keys a batch may scan.
	now = now.Add(betweenSweeps)
	batches := 0
	for s.Next() == now {
		s.Advance(now)
		now = now.Add(sweepBatchDelay)
		batches++
	}
	wantAtLeast(t, "the number of batches in the second pass", batches, live/sweepBatch+1)
	wantAtMost(t, "the number of batches in the second pass", batches, live/sweepBatch+2)
	wantEqual(t, "Keys() after the second pass", s.Keys(), live)
	checkState(t, s)
}

// If the shard becomes empty in the middle of a pass, the next pass starts from the first entry, not where that stopped.
func TestSweepStartsOverAfterTheShardWasEmpty(t *testing.T) {
	const keys = 20_000
	s := newShard(limits{queue: 10, keys: 1 << 20, waiters: 100})
	tokens := make([]uint64, keys)
	for n := range keys {
		tokens[n] = wantAcquire(t, s, start, attempt(fmt.Sprint(n)), Granted)
	}
	now := start.Add(betweenSweeps)
	s.Advance(now) // only the first batch
	for n := range keys {
		wantRelease(t, s, now, fmt.Sprint(n), tokens[n], Released)
	}
	wantNext(t, s, lease.Never)

	a := attempt("last")
	a.LeaseSeconds = 1
	wantAcquire(t, s, now, a, Granted)
	wantNext(t, s, now.Add(betweenSweeps))
	s.Advance(s.Next())
	wantEqual(t, "Keys() after the next sweep", s.Keys(), 0)
}

// Three clients hold a key in turn, while a fourth waits. The first releases it, and the leases of the other two
// expire. Each must expire at its own time, not at that of an earlier holder.
func TestFormerHoldersTimerDoesNotExpireALaterLease(t *testing.T) {
	for _, leaseSeconds := range [][3]uint8{{1, 5, 2}, {9, 2, 5}, {3, 3, 3}, {250, 1, 250}, {1, 250, 1}} {
		t.Run(fmt.Sprint("leases ", leaseSeconds), func(t *testing.T) {
			s := newShard(limits{queue: 10, keys: 10, waiters: 100})
			withLease := func(seconds uint8) *Attempt {
				a := attempt("k")
				a.Wait, a.LeaseSeconds = 255*time.Second, seconds
				return a
			}
			token := wantAcquire(t, s, start, withLease(leaseSeconds[0]), Granted)
			wantAcquire(t, s, start, withLease(leaseSeconds[1]), Parked)
			wantAcquire(t, s, start, withLease(leaseSeconds[2]), Parked)
			wantAcquire(t, s, start, withLease(1), Parked)
			now := start.Add(500 * time.Millisecond)
			wantRelease(t, s, now, "k", token, Released)

			handOvers := 1
			for _, seconds := range leaseSeconds[1:] {
				expiry := now.Add(lease.Seconds(seconds))
				for s.Next() < expiry {
					s.Advance(s.Next())
					wantEqual(t, fmt.Sprintf("the number of hand-overs before the lease of %d s expires", seconds), len(s.Events()), handOvers)
				}
				now = s.Next()
				wantAtMost(t, "the time from the expiry to Next()", now.Sub(expiry), tick-1)
				s.Advance(now)
				handOvers++
				wantEqual(t, fmt.Sprintf("the number of hand-overs after the lease of %d s expired", seconds), len(s.Events()), handOvers)
			}
		})
	}
}

// After a hand-over, the new holder's lease expires on time for the next waiter, whether it is shorter or longer than
// the lease before.
func TestLeaseAfterAHandOverExpiresOnTime(t *testing.T) {
	for _, c := range []struct{ firstLease, secondLease uint8 }{{20, 1}, {1, 20}, {5, 5}} {
		t.Run(fmt.Sprintf("%d s after %d s", c.secondLease, c.firstLease), func(t *testing.T) {
			s := newShard(limits{queue: 10, keys: 100, waiters: 100})
			client := func(owner uint64, leaseSeconds uint8) *Attempt {
				a := attempt("k")
				a.Owner, a.Wait, a.LeaseSeconds = owner, 100*time.Second, leaseSeconds
				return a
			}
			now := start.Add(time.Hour)
			token := wantAcquire(t, s, now, client(0, c.firstLease), Granted)
			wantAcquire(t, s, now, client(1, c.secondLease), Parked)
			wantAcquire(t, s, now, client(2, attemptLeaseSeconds), Parked)
			now = now.Add(500 * time.Millisecond)
			wantRelease(t, s, now, "k", token, Released)

			expiry := now.Add(lease.Seconds(c.secondLease))
			for s.Waiters() > 0 && now <= expiry {
				now = s.Next()
				s.Advance(now)
			}
			wantEqual(t, "Waiters() after the expiry", s.Waiters(), 0)
			wantAtLeast(t, "the time from the expiry to the hand-over", now.Sub(expiry), 0)
			wantAtMost(t, "the time from the expiry to the hand-over", now.Sub(expiry), tick-1)
		})
	}
}
