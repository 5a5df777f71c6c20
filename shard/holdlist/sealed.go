package holdlist

import "math/bits"

// sealed is a value with a checksum, which change together although no store covers both. A new value goes into the
// unused place, and then one store replaces the seal.
type sealed struct {
	values [2]uint64
	seal   uint64 // bit 0 is the index of the current value; the others are salt ^ scramble(value)
}

// init sets the first value. It is not atomic.
func (s *sealed) init(value, salt uint64) {
	s.values[0] = value
	s.seal = (salt ^ scramble(value)) &^ 1
}

// set takes the salt from the old seal, so a corrupt value stays corrupt.
func (s *sealed) set(value uint64) {
	current := s.seal & 1
	next := current ^ 1
	salt := s.seal ^ scramble(s.values[current])
	s.values[next] = value
	commit(&s.seal, (salt^scramble(value))&^1|next)
}

// get returns the value, and whether it matches its seal.
func (s *sealed) get(salt uint64) (value uint64, ok bool) {
	value = s.values[s.seal&1]
	return value, s.seal>>1 == (salt^scramble(value))>>1
}

// scramble spreads a change of one bit over many.
func scramble(word uint64) uint64 { return bits.RotateLeft64(word*0x9e3779b97f4a7c15, 32) }

// commit is the one store with which a change takes effect. The compiler moves no store across a call, and a kill lets all
// stores finish that precede it. So no atomic is needed, whose fence would cost more than the rest of a change.
//
//go:noinline
func commit(word *uint64, value uint64) { *word = value }
