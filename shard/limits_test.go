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

func TestLimitOnWaitersClosesAt90PercentAndOpensBelow75(t *testing.T) {
	const queueLimit = 7
	s := newShard(limits{queue: queueLimit, keys: 10, waiters: 10})
	attemptInSlot := func(key string, slot uint32) *Attempt {
		a := attempt(key)
		a.Session.Slot = slot
		return a
	}
	wantAcquire(t, s, start, attempt("a"), Granted)
	wantAcquire(t, s, start, attempt("b"), Granted)

	// Seven sessions fill the queue of "a". Two waiters for "b" bring the server to 9 of 10.
	for slot := range uint32(queueLimit) {
		wantAcquire(t, s, start, attemptInSlot("a", slot), Parked)
	}
	wantAcquire(t, s, start, attempt("a"), BusyQueue)
	forB := attemptInSlot("b", 100)
	wantAcquire(t, s, start, forB, Parked)
	wantAcquire(t, s, start, forB, Parked)
	wantAcquire(t, s, start, forB, BusyWaiters)
	wantAcquire(t, s, start, attempt("a"), BusyQueue) // the queue's limit is checked first
	wantAcquire(t, s, start, attempt("c"), Granted)   // a free key needs no waiter

	// The admission is still closed at 8 waiters, and open at 6.
	s.RemoveWaiters(start, Session{Slot: 0})
	wantAcquire(t, s, start, forB, BusyWaiters)
	s.RemoveWaiters(start, Session{Slot: 6})
	s.RemoveWaiters(start, Session{Slot: 1})
	s.RemoveWaiters(start, Session{Slot: 99}) // has no waiter
	wantAcquire(t, s, start, forB, Parked)

	c := s.Counters()
	wantEqual(t, "Counters.Parked", c.Parked, 10)
	wantEqual(t, "Counters.Left", c.Left, 3)
	wantEqual(t, "Counters.BusyQueue", c.BusyQueue, 2)
	wantEqual(t, "Counters.BusyWaiters", c.BusyWaiters, 2)
}

// The limit on keys refuses only new keys. A key counts until it is released, or the shard notices its expiry.
func TestLimitOnKeysClosesAt90PercentAndOpensBelow75(t *testing.T) {
	const maxKeys, closesAt, opensAt = 20, 18, 14
	s := newShard(limits{queue: 5, keys: maxKeys, waiters: 100})
	key := func(n int) string { return fmt.Sprint("key ", n) }
	var tokens []uint64
	for n := range closesAt {
		tokens = append(tokens, wantAcquire(t, s, start, attempt(key(n)), Granted))
	}
	wantAcquire(t, s, start, attempt("new"), BusyKeys)
	wantAcquire(t, s, start, tryLock("new"), BusyKeys)

	// A held key can still be awaited and handed over, which leaves it active.
	wantAcquire(t, s, start, attempt(key(0)), Parked)
	wantRelease(t, s, start, key(0), tokens[0], Released)

	// The admission stays closed at 17, 16 and 15 keys.
	for n := 1; n <= 3; n++ {
		wantRelease(t, s, start, key(n), tokens[n], Released)
		wantAcquire(t, s, start, attempt("new"), BusyKeys)
	}
	wantRelease(t, s, start, key(4), tokens[4], Released)
	wantAcquire(t, s, start, attempt("new"), Granted)
	wantEqual(t, "the number of active keys after reopening", s.budgets.Keys.Used(), opensAt+1)

	// All leases expire, but a command notices only that of its own key.
	expiry := start.Add(attemptLease)
	wantRelease(t, s, expiry, key(5), tokens[5], NotHeld)
	wantEqual(t, "the number of active keys after a late release", s.budgets.Keys.Used(), opensAt)

	// An expired key counts as a new one, so a closed admission refuses it.
	for n := range closesAt - opensAt {
		wantAcquire(t, s, expiry, attempt(fmt.Sprint("more ", n)), Granted)
	}
	wantAcquire(t, s, expiry, attempt(key(6)), BusyKeys)
	wantEqual(t, "the number of active keys after an expired key was refused", s.budgets.Keys.Used(), closesAt-1)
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
	impatient.Owner, impatient.WaitSeconds = 1, 1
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
		key := fmt.Sprint(prefix, i*7%keys)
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
			if used, most := a.Used(), a.Limit()*9/10; used > most {
				t.Errorf("Budgets.%s.Used() is %d, want at most %d", name, used, most)
			}
		}

		if (i+1)%releaseEvery == 0 {
			for key, token := range held {
				s.Release(now, []byte(key), hashOf(key), token)
			}
			clear(held)
			collectHandOvers()
		}
		if (i+1)%disconnectEvery == 0 {
			s.RemoveWaiters(now, Session{})
		}
	}
}
