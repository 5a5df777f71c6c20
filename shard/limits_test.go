package shard

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/lease"

	"github.com/cespare/xxhash/v2"
)

// outcomes takes the events away and returns them as text.
func outcomes(s *Shard) string {
	var b strings.Builder
	for _, e := range s.Events() {
		fmt.Fprintf(&b, "%v %s %d;", e.Kind, s.EventKey(&e), e.Owner)
	}
	s.ClearEvents()
	return b.String()
}

func TestQueueLimit(t *testing.T) {
	for _, limit := range []int{1, 2, 100, maxQueue} {
		s := newShard(limits{queue: limit, keys: 10, waiters: 1 << 20})
		token := wantAcquire(t, s, start, attempt("k"), Granted)
		for range limit {
			wantAcquire(t, s, start, attempt("k"), Parked)
		}
		wantAcquire(t, s, start, attempt("k"), BusyQueue)
		zero := attempt("k")
		zero.WaitSeconds = 0
		wantAcquire(t, s, start, zero, TimedOut) // a try-lock never queues, so a full queue does not matter
		wantAcquire(t, s, start, attempt("other"), Granted)
		wantRelease(t, s, start, "k", token, Released) // the first is granted: room for one
		wantAcquire(t, s, start, attempt("k"), Parked)
		wantAcquire(t, s, start, attempt("k"), BusyQueue)
		s.RemoveWaiters(start, Session{})
		checkState(t, s)
		wantAcquire(t, s, start, attempt("k"), Parked)
	}
}

// TestWaitersLimit holds that the admission of waiters in all closes at 90 %,
// opens below 75 %, and is asked after the queue's own limit.
func TestWaitersLimit(t *testing.T) {
	s := newShard(limits{queue: 7, keys: 10, waiters: 10})
	wantAcquire(t, s, start, attempt("a"), Granted)
	wantAcquire(t, s, start, attempt("b"), Granted)
	for n := range 7 {
		a := attempt("a")
		a.Session.Slot = uint32(n)
		wantAcquire(t, s, start, a, Parked)
	}
	wantAcquire(t, s, start, attempt("a"), BusyQueue) // 7 of 10: open
	b := attempt("b")
	b.Session.Slot = 100
	wantAcquire(t, s, start, b, Parked)
	wantAcquire(t, s, start, b, Parked) // 9 of 10: closed
	wantAcquire(t, s, start, b, BusyWaiters)
	wantAcquire(t, s, start, attempt("a"), BusyQueue) // both are reached: the key's comes first
	wantAcquire(t, s, start, attempt("c"), Granted)   // an attempt that need not wait is granted
	s.RemoveWaiters(start, Session{Slot: 0})
	wantAcquire(t, s, start, b, BusyWaiters)  // 8
	s.RemoveWaiters(start, Session{Slot: 6})  // 7
	s.RemoveWaiters(start, Session{Slot: 1})  // 6
	s.RemoveWaiters(start, Session{Slot: 99}) // no waiter is of it
	wantAcquire(t, s, start, b, Parked)
	if c := s.Counters(); c.Left != 3 || c.BusyQueue != 2 || c.BusyWaiters != 2 || c.Parked != 10 {
		t.Errorf("counters: %+v", c)
	}
}

// TestKeysLimit holds that the admission of keys closes at 90 %, opens below
// 75 %, and guards new keys only.
func TestKeysLimit(t *testing.T) {
	s := newShard(limits{queue: 5, keys: 20, waiters: 100})
	var tokens []uint64
	name := func(n int) string { return fmt.Sprint("key ", n) }
	for n := range 18 { // 17 are 85 %, 18 are 90 %
		tokens = append(tokens, wantAcquire(t, s, start, attempt(name(n)), Granted))
	}
	wantAcquire(t, s, start, attempt("new"), BusyKeys)
	zero := attempt("new")
	zero.WaitSeconds = 0
	wantAcquire(t, s, start, zero, BusyKeys)
	wantAcquire(t, s, start, attempt(name(0)), Parked)
	wantRelease(t, s, start, name(0), tokens[0], Released) // handed over: still 18
	for n := 1; n < 4; n++ {
		wantRelease(t, s, start, name(n), tokens[n], Released)
		wantAcquire(t, s, start, attempt("new"), BusyKeys) // 17, 16, 15 are 75 %
	}
	wantRelease(t, s, start, name(4), tokens[4], Released) // 14
	wantAcquire(t, s, start, attempt("new"), Granted)
	if used := s.budgets.Keys.Used(); used != 15 {
		t.Errorf("%d keys used", used)
	}
	// A lease that ended counts until it is noticed, and a command on the key
	// notices it.
	end := start.Add(20 * time.Second)
	wantRelease(t, s, end, name(5), tokens[5], NotHeld)
	if used := s.budgets.Keys.Used(); used != 14 {
		t.Errorf("%d keys used, not 14", used)
	}
	for n := range 4 {
		wantAcquire(t, s, end, attempt(fmt.Sprint("more ", n)), Granted)
	}
	wantAcquire(t, s, end, attempt(name(6)), BusyKeys) // 17: a key that is free again is a new one
	if used := s.budgets.Keys.Used(); used != 17 {
		t.Errorf("%d keys used, not 17", used)
	}
}

// TestLimitOfOne holds that limits of 1 admit one.
func TestLimitOfOne(t *testing.T) {
	s := newShard(limits{queue: 1, keys: 1, waiters: 1})
	token := wantAcquire(t, s, start, attempt("a"), Granted)
	wantAcquire(t, s, start, attempt("b"), BusyKeys)
	wantAcquire(t, s, start, attempt("a"), Parked)
	wantAcquire(t, s, start, attempt("a"), BusyQueue)
	wantRelease(t, s, start, "a", token, Released)
	wantAcquire(t, s, start, attempt("b"), BusyKeys)
	wantAcquire(t, s, start, attempt("a"), Parked)
	wantRelease(t, s, start, "a", token+1, Released)
	wantRelease(t, s, start, "a", token+2, Released)
	wantAcquire(t, s, start, attempt("b"), Granted)
}

// TestTokensRunOut holds that the server fails closed before tokens overflow:
// acquires are refused, waiters too when their turn comes, releases go on.
func TestTokensRunOut(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 10, waiters: 10})
	s.budgets.Tokens = NewTokens(maxToken - 1)
	token := wantAcquire(t, s, start, attempt("a"), Granted)
	if token != maxToken {
		t.Fatalf("token %d", token)
	}
	wantAcquire(t, s, start, attempt("b"), BusyTokens)
	if s.Keys() != 1 || s.budgets.Keys.Used() != 1 {
		t.Fatalf("a refused attempt left %d keys, %d used", s.Keys(), s.budgets.Keys.Used())
	}
	one, two := attempt("a"), attempt("a")
	one.Owner, one.WaitSeconds, two.Owner = 1, 1, 2
	wantAcquire(t, s, start, one, Parked)
	wantAcquire(t, s, start, two, Parked)
	wantRelease(t, s, start.Add(time.Second), "a", token, Released)
	if got := outcomes(s); got != "timed_out a 1;busy_tokens a 2;" {
		t.Errorf("outcomes: %s", got)
	}
	if s.Keys() != 0 || s.Waiters() != 0 || s.Next() != lease.Never {
		t.Errorf("%d keys, %d waiters are left", s.Keys(), s.Waiters())
	}
}

// TestShardsTogether runs shards on goroutines of their own with one set of
// budgets: the limits hold between them to the last one, the admissions open
// again, and what is used adds up.
func TestShardsTogether(t *testing.T) {
	const shards, maxKeys, maxTotal = 4, 40, 40
	b := NewBudgets(maxKeys, maxTotal)
	all := make([]*Shard, shards)
	var wg sync.WaitGroup
	for n := range all {
		all[n] = New(Config{MaxWaiters: 5, Budgets: b, Loops: 1}, start)
		wg.Go(func() { storm(t, all[n], n) })
	}
	wg.Wait()
	keys, waiters := 0, 0
	var refusedKeys, refusedWaiters, granted uint64
	for _, s := range all {
		checkState(t, s)
		keys, waiters = keys+s.Keys(), waiters+s.Waiters()
		refusedKeys += s.Counters().BusyKeys
		refusedWaiters += s.Counters().BusyWaiters
		granted += s.Counters().Granted
	}
	if keys != b.Keys.Used() || waiters != b.Waiters.Used() {
		t.Errorf("%d keys, budget %d; %d waiters, budget %d", keys, b.Keys.Used(), waiters, b.Waiters.Used())
	}
	if refusedKeys == 0 || refusedWaiters == 0 || granted != b.Tokens.Last() {
		t.Errorf("%d and %d refused, %d granted, %d tokens", refusedKeys, refusedWaiters, granted, b.Tokens.Last())
	}
	for _, s := range all {
		s.RemoveWaiters(start.Add(time.Hour), Session{})
		for s.Next() != lease.Never {
			s.Advance(max(start.Add(time.Hour), s.Next()))
		}
	}
	state(t, b.Keys, 0, true)
	state(t, b.Waiters, 0, true)
}

// storm makes more keys and waiters than the budgets of TestShardsTogether
// hold, and takes them down again, over and over.
func storm(t *testing.T, s *Shard, n int) {
	now := start
	held := map[string]uint64{}
	last := uint64(0)
	for i := range 5000 {
		now = now.Add(time.Millisecond)
		name := fmt.Sprint(n, "/", i*7%30)
		outcome, token := s.Acquire(now, attempt(name))
		if outcome == Granted {
			held[name] = token
		}
		for _, e := range s.Events() {
			if e.Kind == Granted {
				held[string(s.EventKey(&e))] = e.Token
				last = max(last, e.Token)
			}
		}
		s.ClearEvents()
		if token != 0 && token <= last {
			t.Errorf("token %d after %d", token, last)
		}
		last = max(last, token)
		if used := s.budgets.Keys.Used(); used > 36 {
			t.Errorf("%d of 40 keys used", used)
		}
		if used := s.budgets.Waiters.Used(); used > 36 {
			t.Errorf("%d of 40 waiters used", used)
		}
		if i%50 == 49 { // let go
			for name, token := range held {
				s.Release(now, []byte(name), xxhash.Sum64String(name), token)
			}
			clear(held)
			for _, e := range s.Events() {
				if e.Kind == Granted {
					held[string(s.EventKey(&e))] = e.Token
				}
			}
			s.ClearEvents()
			if i%200 == 199 {
				s.RemoveWaiters(now, Session{})
			}
		}
	}
}
