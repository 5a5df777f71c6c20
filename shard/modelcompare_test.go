package shard

// This file compares what a shard reports about itself with the model (model_test.go).

import (
	"cmp"
	"slices"

	"ticketing.example/lease"
)

func (m *model) compare(now lease.Instant, s *Shard) {
	m.Helper()
	m.compareCounters(s)
	m.compareSizes(now, s)
	m.compareNext(s)
	m.compareBudgets(now, s)
	m.compareLongest(s)
}

func (m *model) compareCounters(s *Shard) {
	m.Helper()
	got, want := s.Counters(), &m.counters
	wantEqual(m, "Counters.Granted", got.Granted, want.Granted)
	wantEqual(m, "Counters.TimedOut", got.TimedOut, want.TimedOut)
	wantEqual(m, "Counters.Left", got.Left, want.Left)
	wantEqual(m, "Counters.Parked", got.Parked, want.Parked)
	wantEqual(m, "Counters.BusyQueue", got.BusyQueue, want.BusyQueue)
	wantEqual(m, "Counters.BusyWaiters", got.BusyWaiters, want.BusyWaiters)
	wantEqual(m, "Counters.BusyKeys", got.BusyKeys, want.BusyKeys)
	wantEqual(m, "Counters.BusyTokens", got.BusyTokens, want.BusyTokens)
	wantEqual(m, "Counters.Released", got.Released, want.Released)
	wantEqual(m, "Counters.NotHeld", got.NotHeld, want.NotHeld)
	wantEqual(m, "Counters.Handovers", got.Handovers, want.Handovers)
	wantEqual(m, "Counters.Extended", got.Extended, want.Extended)
	wantEqual(m, "Counters.NotExtended", got.NotExtended, want.NotExtended)
	wantEqual(m, "Counters.Loaded", got.Loaded, want.Loaded)
	wantEqual(m, "Counters.Abandoned", got.Abandoned, want.Abandoned)

	refused := got.BusyQueue + got.BusyWaiters + got.BusyKeys + got.BusyTokens
	finished := got.Granted + got.TimedOut + got.Left + refused
	wantEqual(m, "the number of finished and waiting attempts", finished+uint64(s.Waiters()), m.attempts)

	wantEqual(m, "the count of Counters.WaitNanos", got.WaitNanos.Count(), got.Granted)
	wantEqual(m, "the sum of Counters.WaitNanos", got.WaitNanos.SumNanos, m.waitNanos)
	wantEqual(m, "the count of Counters.HoldNanos", got.HoldNanos.Count(), got.Released+got.Expiries)
}

// compareHoldTime is for an empty shard, because the sum is exact only once the shard has noticed every expiry.
func (m *model) compareHoldTime(s *Shard) {
	m.Helper()
	for key := range m.keys {
		m.forget(key)
	}
	wantEqual(m, "the sum of Counters.HoldNanos", s.Counters().HoldNanos.SumNanos, m.holdNanos)
}

func (m *model) compareSizes(now lease.Instant, s *Shard) {
	m.Helper()
	held := 0
	for key, k := range m.keys {
		if m.isHeld(now, key) {
			held++
		}
		if len(k.queue) > m.limits.queue {
			m.Fatalf("%.4s has %d waiters, want at most %d", key, len(k.queue), m.limits.queue)
		}
	}
	wantEqual(m, "Waiters()", s.Waiters(), m.waiters())
	wantAtLeast(m, "Keys()", s.Keys(), held) // it may include expired keys
}

// compareNext checks that the shard asks to be woken in time for each timeout and hand-over.
func (m *model) compareNext(s *Shard) {
	m.Helper()
	next := s.Next()
	for key, k := range m.keys {
		for _, w := range k.queue {
			if due := min(w.deadline, k.expires); next.Add(-tick) >= due {
				m.Fatalf("Next() is %v after a timeout or hand-over of %.4s is due, want less than %v", next.Sub(due), key, tick)
			}
		}
	}
	if (next == lease.Never) != (s.Keys() == 0) {
		m.Fatalf("Next() is %s with %d keys, want Never if and only if there are none", show(next), s.Keys())
	}
}

func (m *model) compareBudgets(now lease.Instant, s *Shard) {
	m.Helper()
	keys, waiters := s.budgets.Keys, s.budgets.Waiters
	wantEqual(m, "Budgets.Keys.Used()", keys.Used(), s.Keys())
	wantAtMost(m, "Budgets.Keys.Used()", keys.Used(), m.limits.keys)
	wantEqual(m, "Budgets.Keys.Open()", keys.Open(now), m.admitsKey(now))
	wantEqual(m, "Budgets.Waiters.Used()", waiters.Used(), s.Waiters())
	wantAtMost(m, "Budgets.Waiters.Used()", waiters.Used(), m.limits.waiters)
	wantEqual(m, "Budgets.Waiters.Open()", waiters.Open(now), m.admitsWaiter(now))
}

func (m *model) compareLongest(s *Shard) {
	m.Helper()
	const n = 3
	var want []Queue
	for key, k := range m.keys {
		if len(k.queue) > 0 {
			want = append(want, Queue{Key: key, Waiters: len(k.queue)})
		}
	}
	slices.SortFunc(want, func(a, b Queue) int {
		return cmp.Or(b.Waiters-a.Waiters, cmp.Compare(a.Key, b.Key))
	})
	want = want[:min(n, len(want))]
	if got := s.Longest(n); !slices.Equal(got, want) {
		m.Fatalf("Longest(%d) is %v, want %v", n, got, want)
	}
}

// compareList checks that List, called with this number of steps, reports each held key once, and correctly.
// ownerOf has the owner of each token.
func (m *model) compareList(now lease.Instant, s *Shard, steps int, ownerOf map[uint64]uint64) {
	m.Helper()
	listed := map[string]bool{}
	visit := func(h *Hold) {
		if listed[string(h.Key)] {
			m.Fatalf("List reports %.4s twice, want once", h.Key)
		}
		listed[string(h.Key)] = true
		m.compareHold(h, ownerOf[h.Token])
	}
	cursor := s.List(now, 0, steps, visit)
	for cursor != 0 {
		cursor = s.List(now, cursor, steps, visit)
	}
	for key, k := range m.keys {
		confirmed := k.expires != lease.Never
		if m.isHeld(now, key) && confirmed && !listed[key] {
			m.Fatalf("List omits %.4s, want its hold with token %d", key, k.token)
		}
	}
}

func (m *model) compareHold(h *Hold, owner uint64) {
	m.Helper()
	k := m.keys[string(h.Key)]
	if k == nil {
		m.Fatalf("List reports %.4s with token %d, want no hold: the key is free", h.Key, h.Token)
		return
	}
	listed := "listed key " + string(h.Key[:min(4, len(h.Key))]) + ": "
	var waitingSince lease.Instant
	if len(k.queue) > 0 {
		waitingSince = k.queue[0].since
	}
	wantEqual(m, listed+"Deadline", h.Deadline, k.expires)
	wantEqual(m, listed+"Waiters", h.Waiters, len(k.queue))
	wantEqual(m, listed+"WaitingSince", h.WaitingSince, waitingSince)
	if k.lease == 0 {
		wantEqual(m, listed+"Granted of an unknown holder", h.Granted, 0)
		wantEqual(m, listed+"Connection of an unknown holder", h.Connection, 0)
		wantEqual(m, listed+"Owner of an unknown holder", h.Owner, 0)
		return
	}
	wantEqual(m, listed+"Token", h.Token, k.token)
	wantEqual(m, listed+"Granted", h.Granted, k.granted())
	if h.Connection == 0 && m.counters.Loaded > 0 { // a hold from before a failover has no connection or owner
		return
	}
	wantEqual(m, listed+"Connection", h.Connection, connectionOf(owner))
	wantEqual(m, listed+"Owner", h.Owner, owner)
	wantEqual(m, listed+"OwnerLost", h.OwnerLost, false)
}
