package shard

// This file is the hash table that finds entries by key. It resizes incrementally, so that no request pays for
// a full rehash.
//
// A slot holds fragment<<32 | entry index, or 0 if it is empty. The fragment is 32 bits derived from the key's
// hash. Read as a fraction of 2^32, it gives the slot's home position, from which a search probes up to the
// first empty slot. So fragments have the same order in tables of all sizes.

const (
	segmentBits  = 12
	segmentSlots = 1 << segmentBits // 32 KiB, an exact size class of the allocator

	// A table grows by half at a load factor of 12/16, and is halved below 3/16.
	growNum, shrinkNum, loadDen = 12, 3, 16

	// moveSlots is the least number of slots that each insertion or removal migrates during a resize. So the
	// resize of n slots takes n/16 operations: too few to fill the old table, or to make the new one due for a
	// resize.
	moveSlots = 16
)

// fragmentOf multiplies the low half of a hash by 2^32 divided by the golden ratio. The result's upper bits
// then depend on all bits of that half, even if some were used to choose the shard.
func fragmentOf(hash uint64) uint32 { return uint32(hash) * 0x9e3779b1 }

type segment [segmentSlots]uint64

// noSlots stands for every segment that is not allocated. It is never written.
var noSlots segment

// table uses open addressing with linear probing. Its slots are in lazily allocated segments, so that a resize
// never allocates or clears much memory at once.
type table struct {
	segments []*segment
	slots    uint32
	spare    *segment // an empty segment to reuse, since as garbage it would stay in memory for long; may be nil
}

func newTable(segments int) table {
	t := table{segments: make([]*segment, segments), slots: uint32(segments) * segmentSlots}
	for i := range t.segments {
		t.segments[i] = &noSlots
	}
	return t
}

func (t *table) home(fragment uint32) uint32 {
	return uint32(uint64(fragment) * uint64(t.slots) >> 32)
}

func (t *table) next(pos uint32) uint32 {
	pos++
	if pos == t.slots {
		return 0
	}
	return pos
}

// distance returns how many steps of next lead from one position to another.
func (t *table) distance(from, to uint32) uint32 {
	if to < from {
		to += t.slots
	}
	return to - from
}

func (t *table) at(pos uint32) uint64 {
	return t.segments[pos>>segmentBits][pos%segmentSlots]
}

func (t *table) put(pos uint32, slot uint64) {
	seg := &t.segments[pos>>segmentBits]
	if *seg == &noSlots {
		*seg, t.spare = t.spare, nil
		if *seg == nil {
			*seg = new(segment)
		}
	}
	(*seg)[pos%segmentSlots] = slot
}

func (t *table) insert(slot uint64) {
	pos := t.home(uint32(slot >> 32))
	for t.at(pos) != 0 {
		pos = t.next(pos)
	}
	t.put(pos, slot)
}

// clearSlot empties the slot at hole by backward-shift deletion: a later slot moves into the hole if that lies
// between its home and its position.
func (t *table) clearSlot(hole uint32) {
	for pos := t.next(hole); ; pos = t.next(pos) {
		slot := t.at(pos)
		if slot == 0 {
			break
		}
		if t.distance(t.home(uint32(slot>>32)), pos) >= t.distance(hole, pos) {
			t.segments[hole>>segmentBits][hole%segmentSlots] = slot
			hole = pos
		}
	}
	t.segments[hole>>segmentBits][hole%segmentSlots] = 0
}

// index finds entries by the fragment of their key. During a resize it has two tables. A fragment's home
// position in old decides which of them has it, so a lookup searches only one.
type index struct {
	main     table
	old      table  // the slots not yet moved to main; has no segments outside a resize
	start    uint32 // the migration begins at this slot of old, which follows an empty one
	moved    uint32 // the number of slots moved, from start on; the last of them was empty
	count    int    // entries in both tables
	growAt   int    // main is due for growth when count reaches it
	shrinkAt int    // main is due for shrinking when count falls below it
}

func (x *index) init() { x.setMain(newTable(1)) }

// presize gives an empty index the table that count entries fill by half, as after a growth.
func (x *index) presize(count int) {
	*x = index{}
	x.setMain(newTable(1 + 2*count/segmentSlots))
}

func (x *index) setMain(t table) {
	x.main = t
	slots := int(t.slots)
	x.growAt, x.shrinkAt = slots/loadDen*growNum, slots/loadDen*shrinkNum
	if slots == segmentSlots {
		x.shrinkAt = 0
	}
}

func (x *index) moving() bool { return len(x.old.segments) != 0 }

// tableOf returns the table to search for a fragment.
func (x *index) tableOf(fragment uint32) *table {
	if x.moving() && x.old.distance(x.start, x.old.home(fragment)) >= x.moved {
		return &x.old
	}
	return &x.main
}

// insert fills the empty slot at pos of t, where a search for it ended. It invalidates all positions.
func (x *index) insert(t *table, pos uint32, slot uint64) {
	t.put(pos, slot)
	x.count++
	if x.moving() {
		x.move()
	} else if x.count >= x.growAt {
		x.beginMove(len(x.main.segments) + (len(x.main.segments)+1)/2)
	}
}

// remove empties the slot at pos of t, and invalidates all positions. An empty index is back at one segment
// with no resize in progress, because each halving finishes long before the next is due. One that was presized for
// too many entries needs further operations to get there.
func (x *index) remove(t *table, pos uint32) {
	t.clearSlot(pos)
	x.count--
	if x.moving() {
		x.move()
	} else if x.count < x.shrinkAt {
		x.beginMove((len(x.main.segments) + 1) / 2)
	}
}

// locate returns the slot of an entry, and panics if the entry is not in the index.
func (x *index) locate(fragment, entry uint32) (*table, uint32) {
	t := x.tableOf(fragment)
	want := uint64(fragment)<<32 | uint64(entry)
	for pos := t.home(fragment); ; pos = t.next(pos) {
		switch t.at(pos) {
		case want:
			return t, pos
		case 0:
			panic("shard: an entry is not in the index")
		}
	}
}

// beginMove starts a resize: main becomes old, and later insertions and removals migrate its slots.
func (x *index) beginMove(segments int) {
	x.old = x.main
	x.setMain(newTable(segments))
	x.start, x.moved = 0, 0
	for x.old.at(x.start) != 0 { // the load factor guarantees an empty slot
		x.start++
	}
	x.start = x.old.next(x.start)
}

// move migrates at least moveSlots slots from old to main. It stops only at an empty slot, because no probe
// sequence crosses one.
func (x *index) move() {
	old := &x.old
	pos := x.start + x.moved
	if pos >= old.slots {
		pos -= old.slots
	}
	for enough := x.moved + moveSlots; ; pos = old.next(pos) {
		slot := old.at(pos)
		if slot != 0 {
			old.segments[pos>>segmentBits][pos%segmentSlots] = 0
			x.main.insert(slot)
		}
		x.moved++
		// Recycle a segment once its last slot has moved. The segment of start may still have slots before start.
		if pos%segmentSlots == segmentSlots-1 && pos>>segmentBits != x.start>>segmentBits {
			if seg := &old.segments[pos>>segmentBits]; *seg != &noSlots { // a presized table may never have used it
				x.main.spare, *seg = *seg, &noSlots
			}
		}
		switch {
		case slot != 0:
		case x.moved >= old.slots:
			x.old, x.main.spare = table{}, nil
			return
		case x.moved >= enough:
			return
		}
	}
}
