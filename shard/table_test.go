package shard

// This file tests index, the hash table of table.go. A slot holds an entry's number and a fragment: 32 bits of its
// key's hash, which determine its home position. A search probes from there up to the first empty slot. A table
// consists of segments that are allocated on first use. A resize moves the slots from the old table to the main one,
// a few at each insertion or removal.

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"pgregory.net/rapid"

	_ "ticketing.example/internal/test/seed" // fixes rapid's seed, so that runs are repeatable
)

const slotBytes = 8

func newIndex() *index {
	x := new(index)
	x.init()
	return x
}

func makeSlot(fragment, entry uint32) uint64 { return uint64(fragment)<<32 | uint64(entry) }

// randomFragment returns a well-distributed fragment for an entry.
func randomFragment(entry uint32) uint32 { return fragmentOf(uint64(entry) * 0x9e3779b97f4a7c15 >> 13) }

func randomSlot(entry uint32) uint64 { return makeSlot(randomFragment(entry), entry) }

// search returns the position of a slot's value, or the empty position at which it would be inserted.
func search(x *index, slot uint64) (t *table, pos uint32, found bool) {
	fragment := uint32(slot >> 32)
	t = x.tableOf(fragment)
	for pos = t.home(fragment); ; pos = t.next(pos) {
		switch t.at(pos) {
		case slot:
			return t, pos, true
		case 0:
			return t, pos, false
		}
	}
}

func insertSlot(f failer, x *index, slot uint64) {
	t, pos, found := search(x, slot)
	if found {
		f.Fatalf("slot %#x is found before its insertion, want it absent", slot)
	}
	x.insert(t, pos, slot)
}

// removeSlot panics if the slot is not found.
func removeSlot(x *index, slot uint64) { x.remove(x.locate(uint32(slot>>32), uint32(slot))) }

// tablesOf returns the main table, and during a resize the old one.
func tablesOf(x *index) []*table {
	if x.moving() {
		return []*table{&x.main, &x.old}
	}
	return []*table{&x.main}
}

// checkIndex checks that a search would find each slot, and that the count is right.
func checkIndex(f failer, x *index) {
	f.Helper()
	checkPlaceholderIsEmpty(f)
	filled := 0
	for _, t := range tablesOf(x) {
		// Go around the table once, from an empty slot on.
		pos := uint32(0)
		for t.at(pos) != 0 {
			pos++
		}
		filledBefore := uint32(0) // the filled slots directly before pos
		for range t.slots {
			pos = t.next(pos)
			slot := t.at(pos)
			if slot == 0 {
				filledBefore = 0
				continue
			}
			fragment := uint32(slot >> 32)
			if x.tableOf(fragment) != t {
				f.Fatalf("slot %#x is in the table of %d slots, want it in the other, which is searched for it", slot, t.slots)
			}
			if home := t.home(fragment); t.distance(home, pos) > filledBefore {
				f.Fatalf("slot %#x is at %d, behind an empty slot; want none between there and its home, %d", slot, pos, home)
			}
			filledBefore++
			filled++
		}
	}
	wantEqual(f, "the index's count", x.count, filled)
}

// checkPlaceholderIsEmpty checks noSlots, which all tables share in place of their unallocated segments.
func checkPlaceholderIsEmpty(f failer) {
	if noSlots != (segment{}) {
		f.Helper()
		f.Fatalf("the shared placeholder noSlots has been written to, want it empty")
	}
}

// wantShrunk checks that an empty index is back at its initial size.
func wantShrunk(f failer, x *index) {
	f.Helper()
	wantEqual(f, "whether the empty index is resizing", x.moving(), false)
	wantEqual(f, "the number of segments of the empty index", len(x.main.segments), 1)
}

// fragmentPatterns are distributions of fragments. Those with many collisions are slow, so they insert fewer slots.
var fragmentPatterns = []struct {
	fragmentOf func(entry uint32) uint32
	maxInserts int
}{
	{randomFragment, 4500},
	{func(n uint32) uint32 { return n << 8 }, 800},             // ascending
	{func(n uint32) uint32 { return ^(n % 16) }, 50},           // in the last slot, so that probing wraps around
	{func(n uint32) uint32 { return n % 3 << 31 }, 50},         // in the first slot and the middle one
	{func(n uint32) uint32 { return 0x80000000 - n%4000 }, 50}, // around the middle, where segments may meet
	{func(n uint32) uint32 { return n * 0x01000001 }, 800},     // at regular distances
}

// modelledIndex is an index together with the slots that it must have.
type modelledIndex struct {
	failer
	index     *index
	slots     []uint64
	has       map[uint64]bool // the same slots
	lastEntry uint32
}

func (m *modelledIndex) insert(n int, fragmentOf func(entry uint32) uint32) {
	for range n {
		m.lastEntry++
		slot := makeSlot(fragmentOf(m.lastEntry), m.lastEntry)
		insertSlot(m, m.index, slot)
		m.slots = append(m.slots, slot)
		m.has[slot] = true
	}
}

// remove removes up to n slots, in an order that stride scrambles.
func (m *modelledIndex) remove(n, stride int) {
	for i := 0; i < n && len(m.slots) > 0; i++ {
		at, last := i*stride%len(m.slots), len(m.slots)-1
		slot := m.slots[at]
		m.slots[at] = m.slots[last]
		m.slots = m.slots[:last]
		delete(m.has, slot)
		removeSlot(m.index, slot)
	}
}

func (m *modelledIndex) check() {
	checkIndex(m, m.index)
	wantEqual(m, "the index's count", m.index.count, len(m.slots))
	for _, t := range tablesOf(m.index) {
		for _, seg := range t.segments {
			for _, slot := range seg {
				if slot != 0 && !m.has[slot] {
					m.Fatalf("slot %#x is in the index, want it removed", slot)
				}
			}
		}
	}
}

// Through growth and shrinking, an index has exactly the slots that were inserted and not removed.
func TestIndexHasExactlyTheInsertedSlots(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &modelledIndex{failer: t, index: newIndex(), has: map[uint64]bool{}}
		for range rapid.IntRange(1, 6).Draw(t, "rounds") {
			pattern := fragmentPatterns[rapid.IntRange(0, len(fragmentPatterns)-1).Draw(t, "pattern")]
			if rapid.Bool().Draw(t, "insert") {
				m.insert(rapid.IntRange(0, pattern.maxInserts).Draw(t, "n"), pattern.fragmentOf)
			} else {
				m.remove(rapid.IntRange(0, 6000).Draw(t, "n"), rapid.IntRange(1, 9999).Draw(t, "stride"))
			}
			m.check()
		}
		for len(m.slots) > 0 {
			const batch, stride = 5000, 7
			m.remove(batch, stride)
			m.check()
		}
		wantShrunk(t, m.index)
	})
}

// A resize is spread over many operations, and finishes before the next is due. The table is never too full, and
// never much larger than its entries need.
func TestIndexResizesInSmallSteps(t *testing.T) {
	const entries, maxMovedPerStep, maxBytesPerEntry = 100_000, 200, 18
	x := newIndex()
	steps := 0 // operations in the middle of a resize
	observe := func(operation func()) {
		wasMoving, movedBefore := x.moving(), x.moved
		operation()
		if !wasMoving || !x.moving() {
			return
		}
		steps++
		if x.moved < movedBefore {
			t.Fatalf("the number of moved slots fell from %d to %d, want no new resize before the last has finished", movedBefore, x.moved)
		}
		wantAtMost(t, "the number of slots that one operation moves", x.moved-movedBefore, maxMovedPerStep)
		if x.main.slots <= 2*segmentSlots && x.old.slots <= 2*segmentSlots { // too slow for larger tables
			checkIndex(t, x)
		}
	}
	for entry := uint32(1); entry <= entries; entry++ {
		observe(func() { insertSlot(t, x, randomSlot(entry)) })
		slots := int(x.main.slots)
		wantAtMost(t, "the number of entries, which may fill 7/8 of the table,", x.count, slots*7/8)
		if x.count > 10_000 {
			wantAtMost(t, "the table's size in bytes", slots*slotBytes, x.count*maxBytesPerEntry)
		}
	}
	for entry := uint32(1); entry <= entries; entry++ {
		observe(func() { removeSlot(x, randomSlot(entry)) })
		if slots := int(x.main.slots); x.count > 0 && slots > segmentSlots {
			wantAtMost(t, "the number of slots, which may be 16 per entry,", slots, x.count*16)
		}
	}
	wantAtLeast(t, "the number of operations that the resizes took", steps, entries/16)
}

// A resize starts behind an empty slot of the old table, and reaches that slot last. What is inserted there
// meanwhile must be moved too.
func TestResizeMovesWhatWasInsertedIntoItsLastSlot(t *testing.T) {
	x := newIndex()
	entry := uint32(0)
	insertAt := func(home uint32) (slot uint64) { // a position in the initial table of one segment
		entry++
		slot = makeSlot(home<<(32-segmentBits), entry)
		insertSlot(t, x, slot)
		return slot
	}
	const firstHomeBefore, firstHomeDuring = 101, 1500 // of the slots inserted before and during the resize; far from 0
	for home := uint32(firstHomeBefore); !x.moving(); home++ {
		insertAt(home)
	}
	wantEqual(t, "the position at which the resize starts", x.start, 1)
	last := insertAt(0)
	for home := uint32(firstHomeDuring); x.moving(); home++ {
		insertAt(home)
	}
	_, _, found := search(x, last)
	wantEqual(t, "whether the slot from position 0 is found after the resize", found, true)
	checkIndex(t, x)
}

func allocatedSegments(x *index) (n int) {
	for _, t := range tablesOf(x) {
		for _, seg := range t.segments {
			if seg != &noSlots {
				n++
			}
		}
	}
	return n
}

// A resize does not need the memory of both tables at once: the new table takes over the segments that the old one
// has emptied, and allocates others only when it uses them.
func TestResizeReusesTheOldTablesSegments(t *testing.T) {
	const entries = 190_000    // at this count no resize is in progress
	const maxExtraSegments = 3 // beyond those of the new table
	x := newIndex()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for entry := uint32(1); entry <= entries; entry++ {
		insertSlot(t, x, randomSlot(entry))
		wantAtMost(t, "the number of segments in both tables", allocatedSegments(x), len(x.main.segments)+maxExtraSegments)
	}
	wantEqual(t, "whether the index is still resizing", x.moving(), false)
	runtime.ReadMemStats(&after)
	tableBytes := uint64(len(x.main.segments)) * segmentSlots * slotBytes
	// Each resize leaves a few segments as garbage.
	wantAtMost(t, "the number of bytes allocated during all growth", after.TotalAlloc-before.TotalAlloc, tableBytes*3/2)
}

// A new leader presizes all shards alike, but the holders of a shared key are all in one. So another may shrink a
// table whose segments were never allocated. It must not reuse their shared placeholder as a real segment.
func TestPresizedIndexShrinks(t *testing.T) {
	t.Cleanup(func() { noSlots = segment{} }) // a failure must not spread to other tests
	x := new(index)
	x.presize(10_000)
	for entry := uint32(1); entry <= segmentSlots; entry++ {
		slot := makeSlot(entry%2<<31, entry) // two fragments take turns
		insertSlot(t, x, slot)
		checkPlaceholderIsEmpty(t)
		removeSlot(x, slot)
	}
	checkIndex(t, x)
	wantShrunk(t, x)
}

// A node may become leader again while its emptied table still shrinks, and may get far more or fewer keys than it
// expects. Presizing must end that resize, which would hold up growth.
func TestIndexCanBePresizedAgain(t *testing.T) {
	x := new(index)
	for _, load := range []struct{ expected, actual uint32 }{{30_000, 10}, {0, 10_000}, {30_000, 1000}, {2048, 10_000}} {
		x.presize(int(load.expected))
		wantEqual(t, fmt.Sprintf("whether the index is resizing after presize(%d)", load.expected), x.moving(), false)
		for entry := uint32(1); entry <= load.actual; entry++ {
			insertSlot(t, x, randomSlot(entry))
		}
		checkIndex(t, x)
		for entry := uint32(1); entry <= load.actual; entry++ {
			removeSlot(x, randomSlot(entry))
		}
		checkIndex(t, x)
	}
}

// A shard keeps keys apart whose hashes collide, while its table grows and shrinks.
func TestKeysWithCollidingHashesStayApart(t *testing.T) {
	const many, few = 20_000, 300 // colliding keys are slow

	// checkState is slow too, so it runs only now and then.
	const roundsPerCheck, releasesPerCheck = 4999, 9973

	patterns := []struct {
		keys int
		hash func(n int) uint64
	}{
		{few, func(int) uint64 { return 42 }},                                   // equal
		{few, func(n int) uint64 { return uint64(n)<<32 | 43 }},                 // equal in the half that the table uses
		{few, func(n int) uint64 { return hashWithFragment(^uint32(n % 3)) }},   // in the last slot, so that probing wraps around
		{many, func(n int) uint64 { return hashOf(fmt.Sprint(n)) }},             // random
		{many, func(n int) uint64 { return hashWithFragment(uint32(n) * 1e6) }}, // ascending
		{many, func(n int) uint64 { return hashOf(fmt.Sprint(-n)) }},            // random
	}
	type hold struct {
		key         []byte
		hash, token uint64
	}
	s := newShard(limits{queue: 10, keys: 1 << 20, waiters: 100})
	var holds []hold
	for n := range many {
		for p, pattern := range patterns {
			if n < pattern.keys {
				key := fmt.Appendf(nil, "%d of kind %d, %s", n, p, strings.Repeat("x", n%90))
				a := Attempt{Key: key, Hash: pattern.hash(n), LeaseSeconds: 100}
				token := wantAcquire(t, s, start, &a, Granted)
				holds = append(holds, hold{key, a.Hash, token})
			}
		}
		if n%roundsPerCheck == 0 {
			checkState(t, s)
		}
	}

	// Each key is held, and not by the token of the next.
	for _, h := range holds {
		wantAcquire(t, s, start, &Attempt{Key: h.key, Hash: h.hash, LeaseSeconds: 1}, TimedOut)
		if s.releaseKey(start, h.key, h.hash, h.token+1) {
			t.Fatalf("release of %q with another key's token returned true, want false", h.key)
		}
	}

	// The first hold is released first, and then the others from the last one backward.
	for left := len(holds); left > 0; left-- {
		h := holds[0]
		holds[0] = holds[left-1]
		if !s.releaseKey(start, h.key, h.hash, h.token) {
			t.Fatalf("release of %q with its token returned false, want true", h.key)
		}
		if left%releasesPerCheck == 0 {
			checkState(t, s)
		}
	}
	checkEmpty(t, s)
}
