package lease

import (
	"fmt"

	"ticketing.example/internal/invariants"
	"ticketing.example/internal/slab"
)

// A Timer names a pending timer of a wheel. 0 is none. The name is free for
// another timer from the moment it is cancelled or handed out by Expire.
type Timer uint32

// A Wheel holds timers and hands out those whose deadlines have passed. It
// allocates nothing while the number of timers stays within what it has been,
// and gives the memory of a burst back.
//
// Deadlines count in ticks of 2^18 ns: a timer is never early, and never late
// by a tick or more if Expire is called at Next.
type Wheel struct {
	next     Instant // the earliest start of a slot with a timer; Never if there is none
	lastNow  Instant // the latest now of Expire
	doneTick int64   // no timer of this tick or an earlier one is left, but in the slot due
	nodes    slab.Slab[node]
	slots    slots
}

// A node is a pending timer. The nodes of a slot are a list, the newest first.
type node struct {
	tick  int64 // the tick in which the deadline has passed
	value uint32
	next  Timer  // in the slot; 0 at the end
	prev  Timer  // in the slot; 0 at the front
	slot  uint16 // none if the timer is not pending
}

// NewWheel returns an empty wheel. The instants of all calls are on the clock of
// now.
func NewWheel(now Instant) *Wheel {
	w := &Wheel{next: Never, lastNow: now, doneTick: int64(now >> tickShift)}
	w.nodes.Free(w.nodes.Alloc()) // an emptied wheel shall be no larger than a new one
	return w
}

// Add sets a timer that Expire hands out as value once at has passed. If it has
// passed already (it is not after the latest now that Expire was given), the
// next Expire does.
func (w *Wheel) Add(at Instant, value uint32) Timer {
	t := Timer(w.nodes.Alloc())
	n := w.node(t)
	n.value = value
	n.tick = tickOf(at)
	if at <= w.lastNow {
		w.link(t, n, overdueSlot)
		w.next = w.doneInstant() // a slot's start may be later
	} else {
		w.schedule(t, n)
	}
	if invariants.Debug {
		w.check()
	}
	return t
}

// Cancel removes a pending timer. Cancelling 0 does nothing. Cancelling a timer
// that is not pending panics, unless another one has its name by now.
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

// Next returns the earliest instant at which Expire has work: to hand out a
// timer, or to move timers that come near, which is seldom (see the package
// comment). It is never after the instant at which Expire would hand out a
// timer, lies in the past if there is one to hand out, and is Never if the wheel
// is empty. It costs a load: a caller may ask before each thing it does.
func (w *Wheel) Next() Instant { return w.next }

// Len returns the number of pending timers.
func (w *Wheel) Len() int { return w.nodes.Len() }

// Cap returns the number of timers there is memory for. For an empty wheel it is
// always the same.
func (w *Wheel) Cap() int { return w.nodes.Cap() }

// Expire takes one timer whose deadline's tick is not after now out of the wheel
// and returns its value, or false if there is none: then Next is after now. It
// hands out what was added too late first, then tick by tick; the order within a
// tick is arbitrary. The caller may Add and Cancel between two calls. It gives
// now as the monotonic clock does, never less than before.
func (w *Wheel) Expire(now Instant) (value uint32, ok bool) {
	w.lastNow = max(w.lastNow, now)
	for now >= w.next {
		slot := uint16(overdueSlot)
		if !w.slots.has(overdueSlot) {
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
	w.doneTick = max(w.doneTick, int64(now>>tickShift)) // the nearer, the fewer moves
	return 0, false
}

// cascade moves the timers of the groups that begin with tick to the levels
// below. The caller has advanced done to the tick before.
func (w *Wheel) cascade(tick int64) {
	w.reschedule(slot1(tick))
	if tick&(1<<(2*nearBits)-1) == 0 {
		w.reschedule(slot2(tick))
	}
	w.recomputeNext()
}

// reschedule places the timers of a slot anew.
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

// schedule puts a timer whose tick is not yet done into the slot it belongs in.
func (w *Wheel) schedule(t Timer, n *node) {
	slot, start := slotOf(n.tick, w.doneTick)
	w.link(t, n, slot)
	w.next = min(w.next, Instant(start)<<tickShift)
}

// link makes a timer the first of a slot.
func (w *Wheel) link(t Timer, n *node, slot uint16) {
	first := w.slots.first[slot]
	n.slot, n.prev, n.next = slot, 0, first
	if first != 0 {
		w.node(first).prev = t
	}
	w.slots.set(slot, t)
}

// remove removes a timer and its node, and lets next follow if it stood for it.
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

// recomputeNext finds next again.
func (w *Wheel) recomputeNext() {
	if w.slots.has(overdueSlot) {
		w.next = w.doneInstant()
	} else if tick, ok := w.slots.earliest(w.doneTick); ok {
		w.next = Instant(tick) << tickShift
	} else {
		w.next = Never
	}
}

// doneInstant returns an instant that has passed, for what is due.
func (w *Wheel) doneInstant() Instant { return Instant(w.doneTick) << tickShift }

func (w *Wheel) node(t Timer) *node { return w.nodes.At(uint32(t)) }

// check panics if next is not what the slots say: a later one makes a lease
// outlive its deadline, an earlier one wakes the loop for nothing.
func (w *Wheel) check() {
	have := w.next
	if w.recomputeNext(); w.next != have {
		panic(fmt.Sprintf("lease: next is %d, want %d", have, w.next))
	}
	if (w.Len() == 0) != (w.next == Never) {
		panic(fmt.Sprintf("lease: next is %d with %d timers", w.next, w.Len()))
	}
}
