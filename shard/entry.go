package shard

import (
	"time"

	"ticketing.example/internal/slab"
	"ticketing.example/lease"
)

// kind says what an entry stands for.
type kind uint8

const (
	// vacant: no holder. Outside a command, only the entries kept aside are vacant.
	vacant kind = iota
	// exclusive: one token holds the key, alone or as the first of a set.
	exclusive
	// share: one holder of a shared key. It is found by key and token, and has no queue.
	sharedHold
	// shared: a key that shares hold. Left with the last of them.
	sharedKey
	// reserved: a set has the key. Left when the shard of the set says so (set.go).
	reserved
	// unknown: a client may hold the key from before a crash. Left when the pause is over,
	// or when that client extends its lease (pause.go). An unclaimed one then waits for a place in its quota.
	unknownHolder
)

// flags describe the present hold of an entry.
type flags uint8

const (
	scheduled      flags = 1 << iota // the heap of expiries has the deadline
	extended                         // the deadline does not follow from leaseSeconds
	kept                             // the holder has finished, and lets the lease run out
	stored                           // the state directory lists the hold (stored.go)
	adoptionBarred                   // unknown: a hold has ended in this pause, so no old token gets the key back
	cancellable                      // its client and the owner of its attempt are known (cancel.go)
	restored                         // loaded and not extended since: in a pause, it may have had a successor
	unclaimed                        // unknown: it has had no holder in this pause, so only its waiters need the entry, and it has no place in Holds of its quota
)

// entry is a key and its hold. 64 bytes, one cache line.
type entry struct {
	token        uint64        // releases the hold; 0 if shared or reserved
	granted      lease.Instant // when the lease began; MAX_HOLD counts from it
	deadline     lease.Instant // when time ends this state; Never while it does not, as before a grant is confirmed
	fragment     uint32        // of the hash; finds the entry's slot in the table
	extra        uint32        // 0 as long as the entry has needed none
	kind         kind
	flags        flags
	keyLen       uint8 // 1..128
	leaseSeconds uint8 // as granted
	key          [inlineKey]byte
}

// isHold reports whether a known client holds the entry with its token.
func (e *entry) isHold() bool { return e.kind == exclusive || e.kind == sharedHold }

// isUnclaimed reports whether only the waiters of a paused key need its entry.
func (e *entry) isUnclaimed() bool { return e.kind == unknownHolder && e.flags&unclaimed != 0 }

// lacksPermit reports whether only a full quota keeps such a key from its waiters.
func (e *entry) lacksPermit() bool { return e.isUnclaimed() && e.deadline == lease.Never }

// extra is what an uncontended exclusive lock does without.
type extra struct {
	gaveUp     lease.Instant // when a client last gave up on this hold; 0: none has
	waited     time.Duration // by the present holder
	shortWaits time.Duration // summed, and not yet reported (notes.go)

	head, tail   uint32 // of the queue; 0 if it is empty
	part         uint32 // in Shard.parts, of the set that has the key; 0: none
	group        uint32 // share: the entry of its key
	next, prev   uint32 // share, shared: neighbours in the ring of a key and its shares
	tallies      uint32 // shared: the first (mixing.go)
	waiters      uint16 // length of the queue
	limit        uint16 // share: holders at most, as it asked; shared: the smallest of those
	holders      uint16 // shared
	extraPermits uint16 // places of Budgets.Keys that shares take beyond the key's own
	inQuotaQueue bool   // listed in Shard.starved
}

// noExtra stands for the extra of an entry that has none. It is never written.
var noExtra extra

// readExtra returns the extra of an entry for reading.
func (s *Shard) readExtra(e *entry) *extra {
	if e.extra == 0 {
		return &noExtra
	}
	return s.extras.At(e.extra)
}

// ensureExtra returns the extra of an entry for writing.
func (s *Shard) ensureExtra(e *entry) *extra {
	if e.extra == 0 {
		e.extra = s.extras.Alloc()
	}
	return s.extras.At(e.extra)
}

// add makes a vacant entry; pos of t is the slot for it.
func (s *Shard) add(now lease.Instant, t *table, pos, fragment uint32, key []byte) (uint32, *entry) {
	if s.index.count == 0 {
		s.sweepFrom, s.sweepAt = 0, now.Add(sweepInterval)
	}
	i, e := s.entries.take()
	e.fragment, e.token = fragment, 0
	s.keys.setKey(e, key)
	s.index.insert(t, pos, uint64(fragment)<<32|uint64(i))
	return i, e
}

// remove forgets an entry without holder and waiters; pos of t is its slot.
func (s *Shard) remove(t *table, pos, i uint32, e *entry) {
	if e.extra != 0 {
		s.extras.Free(e.extra)
		e.extra = 0
	}
	s.index.remove(t, pos)
	s.keys.dropKey(e)
	s.entries.put(i, e)
	if s.index.count == 0 {
		s.expiries.reset()
	}
}

// entries is the slab of entries, but keeps the entries that were freed last aside
// for the next keys: a lock taken and released costs the slab nothing.
type entries struct {
	slab.Slab[entry]
	cached  []uint32
	holders slab.Beside[holder]
}

// holder is who made an attempt. That of a hold stands beside the entry, because few
// requests need it. 16 bytes.
type holder struct {
	owner      uint64
	connection uint32 // its number; 0: not known
	client     uint32 // in Shard.clients
}

// take returns a vacant entry without extra; its other fields are the caller's to set.
func (s *entries) take() (uint32, *entry) {
	var i uint32
	if last := len(s.cached) - 1; last >= 0 {
		i, s.cached = s.cached[last], s.cached[:last]
	} else {
		i = s.Alloc()
	}
	return i, s.At(i)
}

// maxCachedEntries is as many entries as a read can release, and few enough to pin little memory.
const maxCachedEntries = 256

// put takes back an entry whose queue is empty.
func (s *entries) put(i uint32, e *entry) {
	if len(s.cached) < maxCachedEntries {
		s.cached = append(s.cached, i)
		e.kind = vacant
	} else {
		s.free(i)
	}
	if s.Len() == len(s.cached) && s.Cap() > slab.ChunkItems { // back to the memory of the start
		for _, i := range s.cached {
			s.free(i)
		}
		s.cached = s.cached[:0]
	}
}

func (s *entries) free(i uint32) {
	before := s.Cap()
	if s.Free(i); s.Cap() < before {
		slab.Fit(&s.holders, &s.Slab)
	}
}
