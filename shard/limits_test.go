package shard

// This file tests how a shard refuses attempts at its limits (protocol.md §7). The limit on one key's queue is exact.
// The server-wide limits on keys and waiters are admissions: they close at 90 %, and open again below 75 %.

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"ticketing.example/lease"
)

func TestFullQueueRefusesOnlyFurtherWaitersOfItsKey(t *testing.T) {
	for _, limit := range []int{1, 2, 100, maxQueue} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			s := newShard(limits{queue: limit, keys: 10, waiters: 1 << 20})
			token := wantAcquire(t, s, start, attempt("k"), Granted)
			for range limit {
				wantAcquire(t, s, start, attempt("k"), Parked)
			}
			wantAcquire(t, s, start, attempt("k"), BusyQueue)
			wantAcquire(t, s, start, tryLock("k"), TimedOut) // it would not queue anyway
			wantAcquire(t, s, start, attempt("other"), Granted)

			// A hand-over makes room for one waiter.
			wantRelease(t, s, start, "k", token, Released)
			wantAcquire(t, s, start, attempt("k"), Parked)
			wantAcquire(t, s, start, attempt("k"), BusyQueue)

			// A disconnect makes room too.
			s.RemoveWaiters(start, Session{})
			checkState(t, s)
			wantAcquire(t, s, start, attempt("k"), Parked)
		})
	}
}

// The sessions of newShardAtItsLimitOnWaiters, by slot.
const (
	waitersForA = 7 // one in each slot from 0 on; they fill the key's queue

	firstForA, secondForA, lastForA = 0, 1, waitersForA - 1

	// Any other slots would do for these.
	waitsForB       = 100
	waitsForNothing = 99
)

func attemptInSlot(key string, slot uint32) *Attempt {
	a := attempt(key)
	a.Session.Slot = slot
	return a
}

// newShardAtItsLimitOnWaiters returns a shard with 9 of 10 waiters: seven fill the queue of "a", and two wait for "b".
// It has refused one attempt, at the full queue.
func newShardAtItsLimitOnWaiters(t *testing.T) *Shard {
	t.Helper()
	s := newShard(limits{queue: waitersForA, keys: 10, waiters: 10})
	wantAcquire(t, s, start, attempt("a"), Granted)
	wantAcquire(t, s, start, attempt("b"), Granted)
	for slot := range uint32(waitersForA) {
		wantAcquire(t, s, start, attemptInSlot("a", slot), Parked)
	}
	wantAcquire(t, s, start, attempt("a"), BusyQueue)
	wantAcquire(t, s, start, attemptInSlot("b", waitsForB), Parked)
	wantAcquire(t, s, start, attemptInSlot("b", waitsForB), Parked)
	return s
}

func disconnectSlots(s *Shard, slots ...uint32) {
	for _, slot := range slots {
		s.RemoveWaiters(start, Session{Slot: slot})
	}
}

func TestLimitOnWaitersClosesAt90PercentAndOpensBelow75(t *testing.T) {
	s := newShardAtItsLimitOnWaiters(t)
	forB := attemptInSlot("b", waitsForB)
	wantAcquire(t, s, start, forB, BusyWaiters) // at 9 of 10

	disconnectSlots(s, firstForA)
	wantAcquire(t, s, start, forB, BusyWaiters) // at 8 of 10

	disconnectSlots(s, lastForA)
	wantAcquire(t, s, start, forB, Parked) // at 7 of 10
}

func TestFullQueueIsReportedBeforeTheLimitOnWaiters(t *testing.T) {
	s := newShardAtItsLimitOnWaiters(t)
	wantAcquire(t, s, start, attempt("a"), BusyQueue)
}

func TestLimitOnWaitersDoesNotRefuseAFreeKey(t *testing.T) {
	s := newShardAtItsLimitOnWaiters(t)
	wantAcquire(t, s, start, attempt("c"), Granted)
}

// The counters tell the two kinds of refusal apart, and count a disconnect only if it removes a waiter.
func TestCountersOfWaitersAndTheirRefusals(t *testing.T) {
	s := newShardAtItsLimitOnWaiters(t) // 9 Parked, 1 BusyQueue
	forB := attemptInSlot("b", waitsForB)
	wantAcquire(t, s, start, forB, BusyWaiters)
	wantAcquire(t, s, start, attempt("a"), BusyQueue)
	wantAcquire(t, s, start, attempt("c"), Granted)
	disconnectSlots(s, firstForA)
	wantAcquire(t, s, start, forB, BusyWaiters)
	disconnectSlots(s, lastForA, secondForA, waitsForNothing)
	wantAcquire(t, s, start, forB, Parked)

	c := s.Counters()
	wantEqual(t, "Counters.Parked", c.Parked, 10)
	wantEqual(t, "Counters.Left", c.Left, 3)
	wantEqual(t, "Counters.BusyQueue", c.BusyQueue, 2)
	wantEqual(t, "Counters.BusyWaiters", c.BusyWaiters, 2)
}

// The admission of keys in newShardAtItsLimitOnKeys.
const keysLimit, keysCloseAt, keysOpenAt = 20, 18, 14

func numberedKey(n int) string { return fmt.Sprint("key ", n) }

// newShardAtItsLimitOnKeys returns a shard that holds 18 of 20 keys, and their tokens by the key's number.
func newShardAtItsLimitOnKeys(t *testing.T) (s *Shard, tokens []uint64) {
	t.Helper()
	s = newShard(limits{queue: 5, keys: keysLimit, waiters: 100})
	for n := range keysCloseAt {
		tokens = append(tokens, wantAcquire(t, s, start, attempt(numberedKey(n)), Granted))
	}
	return s, tokens
}

// The limit on keys refuses only new keys.
func TestLimitOnKeysClosesAt90PercentAndOpensBelow75(t *testing.T) {
	s, tokens := newShardAtItsLimitOnKeys(t)
	wantAcquire(t, s, start, attempt("new"), BusyKeys)
	wantAcquire(t, s, start, tryLock("new"), BusyKeys)

	// A held key can still be awaited and handed over, which leaves it active.
	wantAcquire(t, s, start, attempt(numberedKey(0)), Parked)
	wantRelease(t, s, start, numberedKey(0), tokens[0], Released)

	// The admission stays closed at 17, 16 and 15 keys.
	for n := 1; n <= 3; n++ {
		wantRelease(t, s, start, numberedKey(n), tokens[n], Released)
		wantAcquire(t, s, start, attempt("new"), BusyKeys)
	}
	wantRelease(t, s, start, numberedKey(4), tokens[4], Released)
	wantAcquire(t, s, start, attempt("new"), Granted)
	wantEqual(t, "the number of active keys after reopening", s.budgets.Keys.Used(), keysOpenAt+1)
}

func TestExpiredKeyCountsAgainstTheLimitUntilTheShardNotices(t *testing.T) {
	// One key is handed over, and releases reopen the admission for one more key.
	s, tokens := newShardAtItsLimitOnKeys(t)
	wantAcquire(t, s, start, attempt(numberedKey(0)), Parked)
	wantRelease(t, s, start, numberedKey(0), tokens[0], Released)
	for n := 1; n <= keysCloseAt-keysOpenAt; n++ {
		wantRelease(t, s, start, numberedKey(n), tokens[n], Released)
	}
	wantAcquire(t, s, start, attempt("new"), Granted)

	// All leases expire, but a command notices only that of its own key.
	const releasedLate, acquiredAgain = 5, 6 // two of the keys that were not released
	expiry := start.Add(attemptLease)
	wantRelease(t, s, expiry, numberedKey(releasedLate), tokens[releasedLate], NotHeld)
	wantEqual(t, "the number of active keys after a late release", s.budgets.Keys.Used(), keysOpenAt)

	// An expired key counts as a new one, so a closed admission refuses it.
	for n := range keysCloseAt - keysOpenAt {
		wantAcquire(t, s, expiry, attempt(fmt.Sprint("more ", n)), Granted)
	}
	wantAcquire(t, s, expiry, attempt(numberedKey(acquiredAgain)), BusyKeys)
	wantEqual(t, "the number of active keys after an expired key was refused", s.budgets.Keys.Used(), keysCloseAt-1)
}

func TestLimitsOfOneAdmitOneKeyAndOneWaiter(t *testing.T) {
	s := newShard(limits{queue: 1, keys: 1, waiters: 1})
	token := wantAcquire(t, s, start, attempt("a"), Granted)
	wantAcquire(t, s, start, attempt("b"), BusyKeys)
	wantAcquire(t, s, start, attempt("a"), Parked)
	wantAcquire(t, s, start, attempt("a"), BusyQueue)

	// A hand-over makes room for a waiter, but not for a key.
	wantRelease(t, s, start, "a", token, Released)
	wantAcquire(t, s, start, attempt("b"), BusyKeys)
	wantAcquire(t, s, start, attempt("a"), Parked)

	// Both waiters have had the key in turn, with the next two tokens.
	wantRelease(t, s, start, "a", token+1, Released)
	wantRelease(t, s, start, "a", token+2, Released)
	wantAcquire(t, s, start, attempt("b"), Granted)
}

// A shard refuses grants rather than let tokens overflow: new attempts at once, and waiters when their turn comes.
// Releases still work.
func TestNothingIsGrantedAfterTheLastToken(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 10, waiters: 10})
	s.budgets.Tokens = NewTokens(maxToken - 1)
	token := wantAcquire(t, s, start, attempt("a"), Granted)
	wantEqual(t, "the last token", token, maxToken)

	wantAcquire(t, s, start, attempt("b"), BusyTokens)
	wantEqual(t, "Keys() after the refusal", s.Keys(), 1)
	wantEqual(t, "Budgets.Keys.Used() after the refusal", s.budgets.Keys.Used(), 1)

	impatient, patient := attempt("a"), attempt("a")
	impatient.Owner, impatient.Wait = 1, time.Second
	patient.Owner = 2
	wantAcquire(t, s, start, impatient, Parked)
	wantAcquire(t, s, start, patient, Parked)
	wantRelease(t, s, start.Add(time.Second), "a", token, Released)
	wantEvents(t, s, "after the release",
		event{outcome: TimedOut, key: "a", owner: impatient.Owner},
		event{outcome: BusyTokens, key: "a", owner: patient.Owner})
	wantEqual(t, "Keys() at the end", s.Keys(), 0)
	wantEqual(t, "Waiters() at the end", s.Waiters(), 0)
	wantEqual(t, "Next() at the end", s.Next(), lease.Never)
}

// Shards that run concurrently and share their budgets never exceed the limits together, and lose no permit or token.
func TestConcurrentShardsShareTheirLimits(t *testing.T) {
	const maxKeys, maxWaiters = 40, 40
	b := NewBudgets(maxKeys, maxWaiters)
	shards := make([]*Shard, 4)
	var wg sync.WaitGroup
	for n := range shards {
		shards[n] = New(Config{MaxWaiters: 5, Budgets: b, Loops: 1}, start)
		wg.Go(func() { overload(t, shards[n], fmt.Sprint(n, "/")) })
	}
	wg.Wait()

	keys, waiters := 0, 0
	var sum Counters
	for _, s := range shards {
		checkState(t, s)
		keys += s.Keys()
		waiters += s.Waiters()
		sum.Add(s.Counters())
	}
	wantEqual(t, "Budgets.Keys.Used()", b.Keys.Used(), keys)
	wantEqual(t, "Budgets.Waiters.Used()", b.Waiters.Used(), waiters)
	wantEqual(t, "the last token", b.Tokens.Last(), sum.Granted)
	wantAtLeast(t, "the number of refusals at the limit on keys", sum.BusyKeys, 1)
	wantAtLeast(t, "the number of refusals at the limit on waiters", sum.BusyWaiters, 1)

	later := start.Add(time.Hour)
	for _, s := range shards {
		s.RemoveWaiters(later, Session{})
		for s.Next() != lease.Never {
			s.Advance(max(later, s.Next()))
		}
	}
	wantOpen(t, b.Keys, 0)
	wantOpen(t, b.Waiters, 0)
}

// overload keeps acquiring 30 keys with a prefix, and now and then releases them or disconnects their waiters. It
// checks that tokens ascend and that no admission exceeds 90 %. It may run on any goroutine.
func overload(t *testing.T, s *Shard, prefix string) {
	const acquires, keys, releaseEvery, disconnectEvery = 5000, 30, 50, 200
	const stride = 7            // has no factor in common with keys, so it visits them all in a scattered order
	held := map[string]uint64{} // tokens by key
	collectHandOvers := func() (greatestToken uint64) {
		for _, e := range s.Events() {
			if e.Kind == Granted {
				held[string(s.EventKey(&e))] = e.Token
				greatestToken = max(greatestToken, e.Token)
			}
		}
		s.ClearEvents()
		return greatestToken
	}
	now := start
	lastToken := uint64(0)
	for i := range acquires {
		now = now.Add(time.Millisecond)
		key := fmt.Sprint(prefix, i*stride%keys)
		outcome, token := s.Acquire(now, attempt(key))
		if outcome == Granted {
			held[key] = token
		}
		lastToken = max(lastToken, collectHandOvers())
		if token != 0 && token <= lastToken {
			t.Errorf("the new token is %d, want more than %d", token, lastToken)
		}
		lastToken = max(lastToken, token)
		for name, a := range map[string]*Admission{"Keys": s.budgets.Keys, "Waiters": s.budgets.Waiters} {
			const most = 36 // 90 % of the test's limits of 40
			if used := a.Used(); used > most {
				t.Errorf("Budgets.%s.Used() is %d, want at most %d", name, used, most)
			}
		}

		if (i+1)%releaseEvery == 0 {
			for key, token := range held {
				s.releaseKey(now, []byte(key), hashOf(key), token)
			}
			clear(held)
			collectHandOvers()
		}
		if (i+1)%disconnectEvery == 0 {
			s.RemoveWaiters(now, Session{})
		}
	}
}
