package lease

import (
	"fmt"

	"ticketing.example/internal/base/invariants"
	"ticketing.example/internal/base/slab"
)

// A Timer identifies a pending timer of a wheel; 0 means none. The ID can be reused as soon as the timer is
// cancelled or returned by Expire.
type Timer uint32

// A Wheel is a hierarchical timing wheel (see the package comment). The caller adds timers, sleeps until Next,
// and collects the expired ones with Expire. A wheel allocates nothing in steady state, and releases the
// memory of a burst.
//
// Deadlines are rounded up to ticks of 2^18 ns. A timer never fires early, and is less than one tick late if
// Expire is called at Next.
type Wheel struct {
	next     Instant // earliest start of a non-empty slot; Never if there is none
	lastNow  Instant // latest time passed to Expire
	doneTick int64   // no timer of this or an earlier tick remains, except in overdueSlot
	nodes    slab.Slab[node]
	slots    slots
}

// A node is a pending timer. The nodes of a slot form a doubly linked list, newest first.
type node struct {
	tick  int64 // the deadline, rounded up to a tick
	value uint32
	next  Timer  // 0 at the tail
	prev  Timer  // 0 at the head
	slot  uint16 // noSlot if the timer is not pending
}

// NewWheel returns an empty wheel. All later calls must use the same clock as now.
func NewWheel(now Instant) *Wheel {
	w := &Wheel{next: Never, lastNow: now, doneTick: int64(now >> tickShift)}
	w.nodes.Free(w.nodes.Alloc()) // allocate the first chunk, so an emptied wheel is no larger than a new one
	return w
}

// Add starts a timer with the deadline at, for which Expire will return value. If at is not after the latest
// time passed to Expire, the timer is due at the next call.
func (w *Wheel) Add(at Instant, value uint32) Timer {
	t := Timer(w.nodes.Alloc())
	n := w.node(t)
	n.value = value
	n.tick = tickOf(at)
	if at <= w.lastNow {
		w.link(t, n, overdueSlot)
		w.next = w.doneInstant() // Next must now be in the past
	} else {
		w.schedule(t, n)
	}
	if invariants.Debug {
		w.check()
	}
	return t
}

// Cancel removes a pending timer. Cancelling 0 does nothing. Cancelling a timer that is not pending panics,
// unless its ID has been reused.
func (w *Wheel) Cancel(t Timer) {
	if t == 0 {
		return
	}
	n := w.node(t)
	if n.slot == noSlot {
		panic("lease: Cancel of a timer that is not pending")
	}
	w.remove(t, n)
	if invariants.Debug {
		w.check()
	}
}

// Next returns the earliest instant at which Expire has work: returning a timer or, rarely, cascading timers
// to a lower level. The result is in the past if a timer is due, and Never if the wheel is empty. Next only
// reads a field, so a caller may check it before every operation.
func (w *Wheel) Next() Instant { return w.next }

// Len returns the number of pending timers.
func (w *Wheel) Len() int { return w.nodes.Len() }

// Cap returns the number of timers that fit in the allocated memory. It is the same for every empty wheel.
func (w *Wheel) Cap() int { return w.nodes.Cap() }

// Expire removes one timer that is due at now and returns its value. If none is due, it returns false, and
// Next is after now. Timers that were overdue when added come first, then the others by tick; the order within
// a tick is arbitrary. The caller may Add and Cancel between calls. now must never decrease.
func (w *Wheel) Expire(now Instant) (value uint32, ok bool) {
	w.lastNow = max(w.lastNow, now)
	for now >= w.next {
		slot := uint16(overdueSlot)
		if !w.slots.has(overdueSlot) {
			// next is the start of a non-empty slot. If the tick's level 0 slot is empty, that is a slot of a
			// higher level, whose timers must move down first.
			tick := int64(w.next >> tickShift)
			w.doneTick = tick - 1
			slot = slot0(tick)
			if !w.slots.has(slot) {
				w.cascade(tick)
				continue
			}
		}
		t := w.slots.first[slot]
		n := w.node(t)
		value = n.value
		w.remove(t, n)
		if invariants.Debug {
			w.check()
		}
		return value, true
	}
	w.doneTick = max(w.doneTick, int64(now>>tickShift)) // new timers then land on lower levels
	return 0, false
}

// cascade moves the timers of the slots whose range begins at tick to lower levels. The caller has set
// doneTick to tick-1.
func (w *Wheel) cascade(tick int64) {
	w.reschedule(slot1(tick))
	if tick&(1<<(2*nearBits)-1) == 0 { // tick also begins a slot of level 2
		w.reschedule(slot2(tick))
	}
	w.recomputeNext()
}

// reschedule empties a slot and schedules each of its timers again.
func (w *Wheel) reschedule(slot uint16) {
	t := w.slots.first[slot]
	if t == 0 {
		return
	}
	w.slots.clear(slot)
	for t != 0 {
		n := w.node(t)
		next := n.next
		w.schedule(t, n)
		t = next
	}
}

// schedule links a timer whose tick is after doneTick into the right slot.
func (w *Wheel) schedule(t Timer, n *node) {
	slot, start := slotOf(n.tick, w.doneTick)
	w.link(t, n, slot)
	w.next = min(w.next, Instant(start)<<tickShift)
}

func (w *Wheel) link(t Timer, n *node, slot uint16) {
	first := w.slots.first[slot]
	n.slot = slot
	n.prev = 0
	n.next = first
	if first != 0 {
		w.node(first).prev = t
	}
	w.slots.set(slot, t)
}

// remove unlinks and frees a timer, and updates next if that empties the earliest slot.
func (w *Wheel) remove(t Timer, n *node) {
	if n.next != 0 {
		w.node(n.next).prev = n.prev
	}
	if n.prev != 0 {
		w.node(n.prev).next = n.next
	} else if n.next != 0 {
		w.slots.first[n.slot] = n.next
	} else {
		start := w.slots.startTick(n.slot, w.doneTick)
		w.slots.clear(n.slot)
		if Instant(start)<<tickShift <= w.next {
			w.recomputeNext()
		}
	}
	n.slot = noSlot
	w.nodes.Free(uint32(t))
}

func (w *Wheel) recomputeNext() {
	if w.slots.has(overdueSlot) {
		w.next = w.doneInstant()
	} else if tick, ok := w.slots.earliest(w.doneTick); ok {
		w.next = Instant(tick) << tickShift
	} else {
		w.next = Never
	}
}

// doneInstant returns the start of doneTick. It is in the past, and serves as next while a timer is overdue.
func (w *Wheel) doneInstant() Instant { return Instant(w.doneTick) << tickShift }

func (w *Wheel) node(t Timer) *node { return w.nodes.At(uint32(t)) }

// check panics if next disagrees with the slots. A later value would miss a deadline, and an earlier one would
// wake the loop for nothing.
func (w *Wheel) check() {
	have := w.next
	w.recomputeNext()
	if w.next != have {
		panic(fmt.Sprintf("lease: next is %d, want %d", have, w.next))
	}
	if (w.Len() == 0) != (w.next == Never) {
		panic(fmt.Sprintf("lease: next is %d with %d timers", w.next, w.Len()))
	}
}
