package lease

import (
	"math"
	"math/bits"
	"time"
)

const (
	tickShift = 18

	// Tick is the resolution of a wheel, and so the bound on how late a timer fires.
	Tick time.Duration = 1 << tickShift

	nearBits = 10 // levels 0 and 1 have 2^10 slots each
	farBits  = 6  // level 2 has 2^6
	nearSize = 1 << nearBits
	farSize  = 1 << farBits

	// The slots of all levels share one array. Level 0 starts at index 0.
	level1      = nearSize
	level2      = 2 * nearSize
	overdueSlot = level2 + farSize // holds timers whose deadline had passed when they were added
	noSlot      = overdueSlot + 1
)

// slots holds the timer lists of a Wheel, and a two-level bitmap of the non-empty ones. The package comment
// describes the wheel's three levels.
//
// Each level is a ring. It covers the ticks (or ranges of ticks) that follow done, the wheel's last processed
// tick. Tick or range number n is in slot n modulo the level's size.
type slots struct {
	first     [noSlot]Timer         // head of each slot's list; 0 if the slot is empty
	used      [noSlot>>6 + 1]uint64 // bit s is set if slot s is not empty
	usedWords uint64                // bit i is set if used[i] is not 0
}

func (s *slots) has(slot uint16) bool { return s.first[slot] != 0 }

func (s *slots) set(slot uint16, t Timer) {
	s.first[slot] = t
	s.used[slot>>6] |= 1 << (slot & 63)
	s.usedWords |= 1 << (slot >> 6)
}

func (s *slots) clear(slot uint16) {
	s.first[slot] = 0
	s.used[slot>>6] &^= 1 << (slot & 63)
	if s.used[slot>>6] == 0 {
		s.usedWords &^= 1 << (slot >> 6)
	}
}

// tickOf returns the first tick that starts at or after at.
func tickOf(at Instant) int64 { return int64((at-1)>>tickShift) + 1 }

// slot0, slot1 and slot2 return the slot of a tick on level 0, 1 and 2.
func slot0(tick int64) uint16 { return uint16(tick & (nearSize - 1)) }
func slot1(tick int64) uint16 { return level1 + slot0(tick>>nearBits) }
func slot2(tick int64) uint16 { return level2 + uint16(tick>>(2*nearBits)&(farSize-1)) }

// slotOf returns the slot for a timer that fires at tick, which is after done, and the tick at which the wheel
// must process that slot. It chooses the lowest level that reaches tick, or else the farthest slot of level 2.
func slotOf(tick, done int64) (slot uint16, start int64) {
	if tick-done <= nearSize {
		return slot0(tick), tick
	}
	const shift1, shift2 = nearBits, 2 * nearBits
	if tick>>shift1-done>>shift1 <= nearSize {
		return slot1(tick), tick >> shift1 << shift1
	}
	last := (done>>shift2 + farSize) << shift2
	start = min(tick>>shift2<<shift2, last)
	return slot2(start), start
}

// startTick returns the tick at which the wheel must process a non-empty slot.
func (s *slots) startTick(slot uint16, done int64) int64 {
	switch {
	case slot < level1:
		return nextCongruent(done, int64(slot), nearSize)
	case slot < level2:
		return nextCongruent(done>>nearBits, int64(slot-level1), nearSize) << nearBits
	case slot < overdueSlot:
		return nextCongruent(done>>(2*nearBits), int64(slot-level2), farSize) << (2 * nearBits)
	default:
		return done
	}
}

// nextCongruent returns the smallest number above n that equals slot modulo size, a power of two.
func nextCongruent(n, slot, size int64) int64 { return n + 1 + (slot-n-1)&(size-1) }

// earliest returns the smallest startTick of the non-empty slots other than overdueSlot, or false if there is none.
func (s *slots) earliest(done int64) (tick int64, ok bool) {
	tick = math.MaxInt64
	if slot := s.nextUsed(slot0(done), nearSize/64); slot != noSlot {
		tick = s.startTick(slot, done)
	}
	if slot := s.nextUsed(slot1(done), nearSize/64); slot != noSlot {
		tick = min(tick, s.startTick(slot, done))
	}
	if slot := s.nextUsed(slot2(done), farSize/64); slot != noSlot {
		tick = min(tick, s.startTick(slot, done))
	}
	return tick, tick != math.MaxInt64
}

// nextUsed returns the first non-empty slot after the given one, wrapping around within its level, or noSlot.
// words is the number of elements of s.used that the level occupies.
func (s *slots) nextUsed(slot uint16, words uint16) uint16 {
	base := slot >> 6 &^ (words - 1)              // the level's first word in s.used
	level := s.usedWords >> base & (1<<words - 1) // a bit for each of its non-empty words
	if level == 0 {
		return noSlot
	}
	if rest := s.used[slot>>6] >> (slot & 63) >> 1; rest != 0 { // later slots in the same word
		return slot + 1 + uint16(bits.TrailingZeros64(rest))
	}
	i := slot>>6 - base + 1
	if rest := level >> i << i; rest != 0 { // later words; if there are none, wrap around
		level = rest
	}
	w := base + uint16(bits.TrailingZeros64(level))
	return w<<6 | uint16(bits.TrailingZeros64(s.used[w]))
}
