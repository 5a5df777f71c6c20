package shard

// This file checks a shard's internal data structures. Tests call checkState between commands, and checkEmpty when
// every hold and wait is over.

import (
	"math"
	"slices"

	"ticketing.example/internal/base/slab"
	"ticketing.example/lease"
)

// census has the numbers of the things that checkState finds by walking the entries.
type census struct {
	entries    int // in use
	cached     int // freed entries that are kept for reuse
	extras     int
	holds      int
	waiters    int
	setWaiters int // the waiters that belong to a set
}

// checkState checks that the links between entries, waiters, sessions and timers agree, that nothing has leaked, and
// that the counters account for every hold.
func checkState(f failer, s *Shard) {
	f.Helper()
	checkIndex(f, &s.index)
	inHeap := checkExpiryHeap(f, s)
	var found census
	s.entries.Live(0, math.MaxInt, func(i uint32) {
		e := s.entries.At(i)
		if slices.Contains(s.entries.cached, i) {
			wantEqual(f, "the kind of a cached entry", e.kind, vacant)
			wantEqual(f, "the extra of a cached entry", e.extra, 0)
			found.cached++
			return
		}
		checkEntry(f, s, i, inHeap)
		checkQueue(f, s, i, &found)
		found.entries++
		if e.token != 0 {
			found.holds++
		}
		if e.extra != 0 {
			found.extras++
		}
	})
	inSessions := checkSessionLists(f, s)

	c := s.Counters()
	begun := c.Granted + c.Loaded
	finished := c.Released + c.Expiries + c.Abandoned + c.Unknown
	if finished+uint64(found.holds) != begun {
		f.Fatalf("the shard has %d holds, want the %d counted as begun less the %d counted as finished", found.holds, begun, finished)
	}
	wantEqual(f, "the number of entries in the index", s.Keys()+s.sharedHolds, found.entries)
	wantEqual(f, "the number of allocated entries", s.entries.Len(), found.entries+found.cached)
	wantEqual(f, "the number of allocated extras", s.extras.Len(), found.extras)
	wantEqual(f, "the number of allocated waiters", s.Waiters(), found.waiters)
	wantEqual(f, "the number of waiters' timers", s.wheel.Len(), found.waiters)
	// A session lists a set itself, not the set's waiter.
	wantEqual(f, "the number of waiters in sessions' lists", inSessions, found.waiters-found.setWaiters)
}

// checkExpiryHeap checks the order of the heap, and returns its items.
func checkExpiryHeap(f failer, s *Shard) map[expiry]bool {
	f.Helper()
	items := map[expiry]bool{}
	for n, item := range s.expiries.heap {
		items[item] = true
		parent := s.expiries.heap[max(n-1, 0)/2]
		if item.at < parent.at {
			f.Fatalf("item %d of the expiry heap is due %v before its parent, want no earlier", n, parent.at.Sub(item.at))
		}
	}
	return items
}

// checkEntry checks the entry with index i, which is in use.
func checkEntry(f failer, s *Shard, i uint32, inHeap map[expiry]bool) {
	e := s.entries.At(i)
	x := s.readExtra(e)
	key := s.keys.keyOf(e)

	_, pos := s.index.locate(e.fragment, i)
	_, foundPos, found, _ := s.find(e.fragment, key)
	if e.kind != sharedHold && (found != i || foundPos != pos) { // a shared hold is not found by its key alone
		f.Fatalf("a search for %.4s finds entry %d in slot %d, want entry %d in slot %d", key, found, foundPos, i, pos)
	}
	if e.kind == vacant {
		f.Fatalf("the entry of %.4s is vacant, want it removed", key)
	}
	wantsToken := e.kind != sharedKey && e.kind != reserved
	if (e.token != 0) != wantsToken {
		f.Fatalf("the entry of %.4s has kind %d and token %d, want 0 only and always for a shared or reserved key", key, e.kind, e.token)
	}
	if e.kind == unknownHolder && !x.inQuotaQueue && e.deadline != s.pausedUntil {
		f.Fatalf("the unknown holder of %.4s expires at %v, want the end of the pause, %v", key, e.deadline.Sub(start), s.pausedUntil.Sub(start))
	}
	if mustExpireOnTime(s, e) && !inHeap[expiry{at: e.deadline, token: e.token, entry: i}] {
		f.Fatalf("the expiry heap lacks %.4s with token %d, want an item at %v", key, e.token, e.deadline.Sub(start))
	}
	if e.kind == sharedKey {
		var slotHolders uint16
		for _, h := range s.holdsOf(i, e) {
			if s.readExtra(h).mayHaveSlot() {
				slotHolders++
			}
		}
		wantEqual(f, "the recorded number of holds that may have a slot", x.slotHolders, slotHolders)
	}
}

// mustExpireOnTime reports whether an entry's expiry cannot be left to the sweep.
func mustExpireOnTime(s *Shard, e *entry) bool {
	if e.deadline == lease.Never {
		return false
	}
	x := s.readExtra(e)
	hasJournal := s.journal != nil
	sharedOrSet := e.kind == sharedHold || x.part != 0
	return x.waiters != 0 || hasJournal || sharedOrSet
}

// checkQueue checks the links and the order of the queue of entry i, and adds its waiters to found.
func checkQueue(f failer, s *Shard, i uint32, found *census) {
	x := s.readExtra(s.entries.At(i))
	length, previous := 0, uint32(0)
	for j := x.head; j != 0; j = s.waiters.At(j).next {
		w := s.waiters.At(j)
		wantEqual(f, "the entry of a queued waiter", w.entry, i)
		wantEqual(f, "a waiter's link to its predecessor in the queue", w.prev, previous)
		if w.timer == 0 {
			f.Fatalf("the waiter of owner %d has no timer, want one", w.owner)
		}
		if previous != 0 {
			wantAtLeast(f, "the arrival of a waiter behind another", w.since, s.waiters.At(previous).since)
		}
		if w.part != 0 {
			found.setWaiters++
		}
		length++
		previous = j
	}
	wantEqual(f, "the recorded length of a queue", int(x.waiters), length)
	wantEqual(f, "the tail of a queue", x.tail, previous)
	found.waiters += length
}

// checkSessionLists checks the links of each session's list of waiters, and returns the number of waiters in all.
func checkSessionLists(f failer, s *Shard) (waiters int) {
	f.Helper()
	for loop, slots := range s.sessions {
		for slot, attempts := range slots {
			previous := uint32(0)
			for j := attempts.waiters; j != 0; j = s.waiters.At(j).sessNext {
				w := s.waiters.At(j)
				wantEqual(f, "the loop of a waiter in a session's list", int(w.session.Loop), loop)
				wantEqual(f, "the slot of a waiter in a session's list", int(w.session.Slot), slot)
				wantEqual(f, "a waiter's link to its predecessor in the session's list", w.sessPrev, previous)
				previous = j
				waiters++
			}
		}
	}
	return waiters
}

// checkEmpty checks that a shard has nothing left, and has given back the memory that it grew.
func checkEmpty(f failer, s *Shard) {
	f.Helper()
	fresh := New(Config{MaxWaiters: 1, Budgets: s.budgets, Loops: 1}, start)

	wantEqual(f, "empty shard: the number of 64-byte key blocks", s.keys.middle.Len(), 0)
	wantEqual(f, "empty shard: the number of 128-byte key blocks", s.keys.long.Len(), 0)
	wantEqual(f, "empty shard: the number of timers", s.wheel.Len(), 0)
	wantEqual(f, "empty shard: the number of extras", s.extras.Len(), 0)
	wantEqual(f, "empty shard: the number of clients", s.clients.len(), 0)
	wantEqual(f, "empty shard: the number of parts of sets", s.parts.len(), 0)
	wantEqual(f, "empty shard: the number of items in the expiry heap", len(s.expiries.heap), 0)
	wantEqual(f, "empty shard: the number of cancellable attempts", s.byOwner.count, 0)
	wantEqual(f, "empty shard: the number of tallies", s.tallies.Len(), 0)
	wantEqual(f, "empty shard: the number of watchers", len(s.watchers), 0)
	for seconds, waiters := range s.awaitedLeases {
		if waiters != 0 {
			f.Fatalf("empty shard: %d waiters are counted for a lease of %d s, want 0", waiters, seconds)
		}
	}
	if j := s.journal; j != nil {
		wantEqual(f, "empty shard: the number of confirmed grants", j.started, j.grants)
		wantEqual(f, "empty shard: the number of unconfirmed grants", j.pending.Len(), 0)
	}
	wantEqual(f, "empty shard: Next()", s.Next(), lease.Never)

	const oneChunk = slab.ChunkItems - 1
	wantAtMost(f, "empty shard: the capacity for entries", s.entries.Cap(), oneChunk)
	wantAtMost(f, "empty shard: the capacity for waiters", s.waiters.Cap(), oneChunk)
	wantAtMost(f, "empty shard: the capacity for 64-byte key blocks", s.keys.middle.Cap(), oneChunk)
	wantAtMost(f, "empty shard: the capacity for 128-byte key blocks", s.keys.long.Cap(), oneChunk)
	wantEqual(f, "empty shard: the capacity for timers", s.wheel.Cap(), fresh.wheel.Cap())
	wantAtMost(f, "empty shard: the capacity for events", cap(s.events), 2*maxRetainedEvents)
	wantAtMost(f, "empty shard: the capacity for the events' keys", cap(s.arena), 256*maxRetainedEvents)
	wantShrunk(f, &s.index)
}
