package shard

import (
	"cmp"
	"slices"

	"ticketing.example/internal/slab"
	"ticketing.example/lease"
)

// earliest returns the n-th deadline of a waiter or a lease, modulo their
// number; Never if there is none.
func (m *model) earliest(n int) lease.Instant {
	var ends []lease.Instant
	for _, k := range m.keys {
		ends = append(ends, k.ends)
		for _, w := range k.queue {
			ends = append(ends, w.ends)
		}
	}
	if len(ends) == 0 {
		return lease.Never
	}
	slices.Sort(ends)
	return ends[n%len(ends)]
}

// compare holds what a shard says of itself against the model.
func (m *model) compare(now lease.Instant, s *Shard) {
	m.Helper()
	c := s.Counters()
	m.same("granted", c.Granted, m.granted)
	m.same("timed out", c.TimedOut, m.timedOut)
	m.same("left", c.Left, m.left)
	m.same("parked", c.Parked, m.parked)
	m.same("busy queue", c.BusyQueue, m.busy[BusyQueue])
	m.same("busy waiters", c.BusyWaiters, m.busy[BusyWaiters])
	m.same("busy keys", c.BusyKeys, m.busy[BusyKeys])
	m.same("busy tokens", c.BusyTokens, m.busy[BusyTokens])
	m.same("released", c.Released, m.released)
	m.same("not held", c.NotHeld, m.notHeld)
	m.same("handovers", c.Handovers, m.handovers)
	m.same("extended", c.Extended, m.extended)
	m.same("not extended", c.NotExtended, m.notExtended)

	outcomes := c.Granted + c.TimedOut + c.Left + c.BusyQueue + c.BusyWaiters + c.BusyKeys + c.BusyTokens
	m.same("attempts with an outcome or waiting", outcomes+uint64(s.Waiters()), uint64(m.attempts))
	m.same("loaded", c.Loaded, m.loaded)
	m.same("abandoned", c.Abandoned, m.abandoned)
	m.same("waits measured", c.WaitNanos.Count(), c.Granted)
	m.same("sum of waits", c.WaitNanos.SumNanos, m.waitNanos)
	m.same("holds measured", c.HoldNanos.Count(), c.Released+c.Expiries)

	m.same("waiters", uint64(s.Waiters()), uint64(m.waiters()))
	held := 0
	next := s.Next()
	for key, k := range m.keys {
		if k.ends > now {
			held++
		}
		if len(k.queue) > m.maxWaiters {
			m.Fatalf("%d waiters on %.4s, limit %d", len(k.queue), key, m.maxWaiters)
		}
		for _, w := range k.queue {
			if next-lease.Instant(tick) >= min(w.ends, k.ends) {
				m.Fatalf("Next is %d ns after the end of a wait or lease on %.4s", next-min(w.ends, k.ends), key)
			}
		}
	}
	if s.Keys() < held {
		m.Fatalf("%d entries for %d held keys", s.Keys(), held)
	}
	if (next == lease.Never) != (s.Keys() == 0) {
		m.Fatalf("Next is %d with %d entries", next, s.Keys())
	}

	b := s.budgets
	m.same("budget of keys", uint64(b.Keys.Used()), uint64(s.Keys()))
	m.same("budget of waiters", uint64(b.Waiters.Used()), uint64(s.Waiters()))
	if b.Keys.Used() > m.maxKeys || b.Waiters.Used() > m.maxTotal {
		m.Fatalf("over the limit: %d of %d keys, %d of %d waiters", b.Keys.Used(), m.maxKeys, b.Waiters.Used(), m.maxTotal)
	}
	keysShut, waitersShut := m.keysGate.shut(now, m.keysUsed, m.maxKeys), m.waitersGate.shut(now, m.waiters(), m.maxTotal)
	if b.Keys.Open(now) == keysShut || b.Waiters.Open(now) == waitersShut {
		m.Fatalf("open: keys %v, waiters %v; want %v and %v", b.Keys.Open(now), b.Waiters.Open(now), !keysShut, !waitersShut)
	}
	m.queues(s)
}

// queues holds Longest against the model.
func (m *model) queues(s *Shard) {
	m.Helper()
	want := []Queue{}
	for key, k := range m.keys {
		if len(k.queue) > 0 {
			want = append(want, Queue{key, len(k.queue)})
		}
	}
	slices.SortFunc(want, func(a, b Queue) int {
		return cmp.Or(b.Waiters-a.Waiters, cmp.Compare(a.Key, b.Key))
	})
	want = want[:min(3, len(want))]
	if got := s.Longest(3); !slices.Equal(got, want) {
		m.Fatalf("longest queues %v, want %v", got, want)
	}
}

// finish checks the sums that are exact only when every end is noticed.
func (m *model) finish(s *Shard) {
	m.Helper()
	for _, k := range m.keys {
		m.fullNanos += uint64(k.lease)
	}
	m.same("sum of holds", s.Counters().HoldNanos.SumNanos, m.releasedNanos+m.fullNanos)
}

func (m *model) same(what string, got, want uint64) {
	m.Helper()
	if got != want {
		m.Fatalf("%s: %d, want %d", what, got, want)
	}
}

// checkState checks whether everything in a shard is reachable from both sides
// and nothing else is there, and whether each hold that began has ended or lasts.
func checkState(f failer, s *Shard) {
	f.Helper()
	checkIndex(f, &s.index)
	entries, aside, waiters, inSessions, extras, holds := 0, 0, 0, 0, 0, 0
	inHeap := map[expiry]bool{}
	for n, item := range s.expiries.heap {
		if inHeap[item] = true; item.at < s.expiries.heap[max(n-1, 0)/2].at {
			f.Fatalf("item %d of the heap is earlier than its parent", n)
		}
	}
	s.entries.Live(0, 1<<30, func(i uint32) {
		e := s.entries.At(i)
		if slices.Contains(s.entries.cached, i) {
			if e.kind != vacant || e.extra != 0 {
				f.Fatalf("entry %d kept aside: %+v", i, *e)
			}
			aside++
			return
		}
		entries++
		_, pos := s.index.locate(e.fragment, i)
		key := s.keys.keyOf(e)
		if _, at, found, _ := s.find(e.fragment, key); e.kind != sharedHold && (found != i || at != pos) {
			f.Fatalf("entry %d of key %.4s: found %d", i, key, found)
		}
		x := s.readExtra(e)
		onTime := e.deadline != lease.Never && (x.waiters != 0 || s.journal != nil || e.kind == sharedHold || x.part != 0)
		if e.kind == vacant || (e.token == 0) != (e.kind == sharedKey || e.kind == reserved) || e.kind == unknownHolder && e.deadline != s.pausedUntil && !x.inQuotaQueue ||
			onTime && !inHeap[expiry{e.deadline, e.token, i}] {
			f.Fatalf("entry %d: %+v", i, *e)
		}
		if e.token != 0 {
			holds++
		}
		if e.extra != 0 {
			extras++
		}
		n, prev := uint16(0), uint32(0)
		for j := x.head; j != 0; j = s.waiters.At(j).next {
			w := s.waiters.At(j)
			if w.entry != i || w.prev != prev || w.timer == 0 || prev != 0 && w.since < s.waiters.At(prev).since {
				f.Fatalf("waiter %d of entry %d behind %d: %+v", j, i, prev, *w)
			}
			n, prev = n+1, j
			if w.part != 0 {
				inSessions++ // the session lists the waiter's set
			}
		}
		if n != x.waiters || x.tail != prev {
			f.Fatalf("entry %d: %+v, queue of %d up to %d", i, *e, n, prev)
		}
		waiters += int(n)
	})
	for loop, firsts := range s.sessions {
		for slot, first := range firsts {
			prev := uint32(0)
			for j := first.waiters; j != 0; j = s.waiters.At(j).sessNext {
				w := s.waiters.At(j)
				if int(w.session.Loop) != loop || int(w.session.Slot) != slot || w.sessPrev != prev {
					f.Fatalf("waiter %d of session %d/%d behind %d: %+v", j, loop, slot, prev, *w)
				}
				prev = j
				inSessions++
			}
		}
	}
	c := s.Counters()
	if ended, began := c.Released+c.Expiries+c.Abandoned+c.Unknown, c.Granted+c.Loaded; ended+uint64(holds) != began {
		f.Fatalf("%d holds began, %d ended, %d last", began, ended, holds)
	}
	if entries != s.Keys()+s.sharedHolds || extras != s.extras.Len() || entries+aside != s.entries.Len() {
		f.Fatalf("%d entries, %d in use, %d in the index", entries, s.entries.Len(), s.Keys())
	}
	if waiters != s.Waiters() || waiters != inSessions || waiters != s.wheel.Len() {
		f.Fatalf("%d waiters in queues, %d in sessions, %d in use, %d timers",
			waiters, inSessions, s.Waiters(), s.wheel.Len())
	}
}

// checkEmpty checks whether an emptied shard is back at its starting memory.
func checkEmpty(f failer, s *Shard) {
	f.Helper()
	fresh := New(Config{MaxWaiters: 1, Budgets: s.budgets, Loops: 1}, start)
	most := slab.ChunkItems - 1
	if s.entries.Cap() > most || s.waiters.Cap() > most || s.keys.middle.Cap() > most || s.keys.long.Cap() > most {
		f.Fatalf("emptied: memory for %d entries, %d waiters, %d and %d keys",
			s.entries.Cap(), s.waiters.Cap(), s.keys.middle.Cap(), s.keys.long.Cap())
	}
	if s.keys.middle.Len() != 0 || s.keys.long.Len() != 0 {
		f.Fatalf("emptied: %d and %d keys are left", s.keys.middle.Len(), s.keys.long.Len())
	}
	if s.wheel.Len() != 0 || s.wheel.Cap() != fresh.wheel.Cap() {
		f.Fatalf("emptied: %d timers, memory for %d", s.wheel.Len(), s.wheel.Cap())
	}
	if s.extras.Len()+s.clients.len()+s.parts.len()+len(s.expiries.heap)+s.byOwner.count+s.tallies.Len() != 0 || s.awaitedLeases != fresh.awaitedLeases {
		f.Fatalf("emptied: %d extras, %d clients, %d parts, %d expiries", s.extras.Len(), s.clients.len(), s.parts.len(), len(s.expiries.heap))
	}
	if s.index.moving() || len(s.index.main.segments) != len(fresh.index.main.segments) {
		f.Fatalf("emptied: %d segments, moving %v", len(s.index.main.segments), s.index.moving())
	}
	if cap(s.events) > 2*maxRetainedEvents || cap(s.arena) > 256*maxRetainedEvents {
		f.Fatalf("emptied: memory for %d events, %d B of keys", cap(s.events), cap(s.arena))
	}
	if j := s.journal; j != nil && (j.started != j.grants || j.pending.Len() != 0) {
		f.Fatalf("emptied: %d of %d grants confirmed", j.started, j.grants)
	}
	if next := s.Next(); next != lease.Never {
		f.Fatalf("emptied: Next is %d", next)
	}
}
