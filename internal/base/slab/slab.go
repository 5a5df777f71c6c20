package slab

import (
	"math/bits"
	"slices"

	"ticketing.example/internal/base/invariants"
)

const (
	chunkShift = 9
	chunkMask  = ChunkItems - 1

	// ChunkItems is the number of items that are allocated and released together. A chunk of 64-byte items is
	// 32 KiB: an exact size class of Go's allocator, and small enough that one item left over from a burst
	// pins little memory.
	ChunkItems = 1 << chunkShift
)

// A Slab allocates items of type T and identifies them by index. T must hold no pointers, because a freed item
// is not cleared until its index is allocated again. Index 0 is never allocated, so callers can use it for
// "none".
//
// The zero value is ready to use. A slab keeps at most one empty chunk, the lowest, as a spare, so that
// alternating Alloc and Free at a chunk boundary does not allocate. An emptied slab therefore has exactly one
// chunk.
//
// A slab must not be copied after its first use.
type Slab[T any] struct {
	chunks     []*[ChunkItems]T // nil where a chunk was released; the last is never nil
	headers    []chunkHeader    // parallel to chunks
	nonFull    []uint64         // bit c is set if chunk c exists and has a free item
	searchFrom int              // all words of nonFull below this index are 0
	numChunks  int              // number of non-nil chunks
	live       int              // number of allocated items
	spare      int              // 1 + the index of the empty chunk; 0 if there is none
}

// A chunkHeader records which items of a chunk are allocated. It is stored outside the chunk, so that a chunk
// is exactly as large as its items.
type chunkHeader struct {
	used         [ChunkItems / 64]uint64 // one bit per item; the bit of index 0 is always set
	live         uint16                  // number of allocated items, excluding index 0
	nonFullWords uint8                   // bit w is set if used[w] has a clear bit
}

// Alloc returns the index of a new zeroed item, never 0. It takes the lowest free index in the existing
// chunks, so that live items cluster in the low chunks and the high chunks empty out. It allocates memory only
// when every chunk is full.
func (s *Slab[T]) Alloc() uint32 {
	for s.searchFrom < len(s.nonFull) && s.nonFull[s.searchFrom] == 0 { // one word is 32,768 items
		s.searchFrom++
	}
	if s.searchFrom == len(s.nonFull) {
		s.grow()
	}
	c := s.searchFrom<<6 | bits.TrailingZeros64(s.nonFull[s.searchFrom])
	h := &s.headers[c]
	w := bits.TrailingZeros8(h.nonFullWords)
	b := bits.TrailingZeros64(^h.used[w])
	h.used[w] |= 1 << b
	if h.used[w] == ^uint64(0) {
		h.nonFullWords &^= 1 << w
		if h.nonFullWords == 0 {
			s.nonFull[s.searchFrom] &^= 1 << (c & 63)
		}
	}
	if h.live == 0 {
		s.spare = 0 // the only empty chunk is the spare
	}
	h.live++
	s.live++
	j := w<<6 | b
	var zero T
	s.chunks[c][j] = zero
	return uint32(c<<chunkShift | j)
}

// At returns the item at an allocated index. The pointer is valid until the index is freed.
func (s *Slab[T]) At(i uint32) *T {
	if invariants.Debug {
		s.mustBeLive(i)
	}
	return &s.chunks[i>>chunkShift][i&chunkMask]
}

// Free releases an index. It panics if the index is not allocated, because a double free would give one item
// to two owners.
func (s *Slab[T]) Free(i uint32) {
	c := int(i >> chunkShift)
	w := i & chunkMask >> 6
	bit := uint64(1) << (i & 63)
	if c >= len(s.headers) || i == 0 || s.headers[c].used[w]&bit == 0 {
		panic("slab: Free of an index that is not in use")
	}
	if invariants.Debug {
		scribble(s.At(i))
	}
	h := &s.headers[c]
	h.used[w] &^= bit
	h.nonFullWords |= 1 << w
	s.nonFull[c>>6] |= 1 << (c & 63)
	s.searchFrom = min(s.searchFrom, c>>6)
	h.live--
	s.live--
	if h.live == 0 {
		s.handleEmptyChunk(c)
	}
}

// Has reports whether an index is allocated.
func (s *Slab[T]) Has(i uint32) bool {
	c := int(i >> chunkShift)
	return i != 0 && c < len(s.headers) && s.headers[c].used[i&chunkMask>>6]&(1<<(i&63)) != 0
}

// Len returns the number of allocated items.
func (s *Slab[T]) Len() int { return s.live }

// Cap returns the number of items that fit in the existing chunks.
func (s *Slab[T]) Cap() int { return max(0, s.numChunks*ChunkItems-1) } // index 0 is no item

// Live iterates incrementally over the allocated items in index order, starting at from (initially 0). It
// stops after budget steps, where an item and the end of a chunk each count as one. It returns the from for
// the next call, or 0 at the end. f may free any item. Items allocated during the iteration may or may not be
// visited.
func (s *Slab[T]) Live(from uint32, budget int, f func(i uint32)) (next uint32) {
	from = max(from, 1) // index 0 is marked used and is no item
	c, j := int(from>>chunkShift), from&chunkMask
	for ; c < len(s.headers); budget-- { // f may free items, which can shorten headers
		if budget <= 0 {
			return uint32(c<<chunkShift) | j
		}
		k, ok := s.headers[c].nextLive(j)
		if ok {
			f(uint32(c<<chunkShift) | k)
			j = k + 1
		}
		if !ok || j == ChunkItems {
			c, j = c+1, 0
		}
	}
	return 0
}

// nextLive returns the chunk's first allocated item at or after offset j.
func (h *chunkHeader) nextLive(j uint32) (uint32, bool) {
	if h.live == 0 {
		return 0, false
	}
	w := j >> 6
	word := h.used[w] >> (j & 63) << (j & 63) // without the items before j
	for word == 0 {
		w++
		if w == uint32(len(h.used)) {
			return 0, false
		}
		word = h.used[w]
	}
	return w<<6 | uint32(bits.TrailingZeros64(word)), true
}

// grow allocates a chunk at the lowest vacant position. It is called when every chunk is full.
func (s *Slab[T]) grow() {
	if invariants.Debug && s.numChunks == 0 {
		mustHoldNoPointers[T]()
	}
	c := len(s.chunks)
	if s.numChunks < c {
		c = slices.Index(s.chunks, nil)
	} else {
		s.chunks = append(s.chunks, nil)
		s.headers = append(s.headers, chunkHeader{})
		if c>>6 == len(s.nonFull) {
			s.nonFull = append(s.nonFull, 0)
		}
	}
	s.chunks[c] = new([ChunkItems]T)
	s.headers[c] = chunkHeader{nonFullWords: 0xff}
	if c == 0 {
		s.headers[0].used[0] = 1 // index 0 means none
	}
	s.nonFull[c>>6] |= 1 << (c & 63)
	s.searchFrom = c >> 6
	s.numChunks++
}

// handleEmptyChunk makes chunk c, whose last item was freed, the spare. If there already is a spare, it
// releases the higher of the two, so chunk 0 always stays.
func (s *Slab[T]) handleEmptyChunk(c int) {
	if s.spare == 0 {
		s.spare = c + 1
		return
	}
	gone := max(c, s.spare-1)
	s.spare = min(c, s.spare-1) + 1
	s.chunks[gone] = nil
	s.headers[gone] = chunkHeader{}
	s.nonFull[gone>>6] &^= 1 << (gone & 63)
	s.numChunks--
	if gone == len(s.chunks)-1 {
		s.trim()
	}
}

// trim drops trailing nil chunks, and reallocates the slices once they are less than a quarter full.
func (s *Slab[T]) trim() {
	n := len(s.chunks)
	for s.chunks[n-1] == nil {
		n--
	}
	s.chunks = s.chunks[:n]
	s.headers = s.headers[:n]
	s.nonFull = s.nonFull[:(n+63)>>6]
	if cap(s.chunks) >= 16 && cap(s.chunks) > 4*n {
		s.chunks = slices.Clone(s.chunks)
		s.headers = slices.Clone(s.headers)
		s.nonFull = slices.Clone(s.nonFull)
	}
}

// SideTable holds a second item for each index of a Slab. It is for rarely read fields, so that the Slab's
// items stay small. T must hold no pointers. The zero value is ready to use.
type SideTable[T any] struct {
	chunks []*[ChunkItems]T
}

// At returns the item for an index. It has the value last written there, or zero; Slab.Alloc does not clear it.
func (b *SideTable[T]) At(i uint32) *T {
	c := int(i >> chunkShift)
	if c >= len(b.chunks) || b.chunks[c] == nil {
		b.grow(c)
	}
	return &b.chunks[c][i&chunkMask]
}

func (b *SideTable[T]) grow(c int) {
	for c >= len(b.chunks) {
		b.chunks = append(b.chunks, nil)
	}
	b.chunks[c] = new([ChunkItems]T)
}

// TrimSideTable releases the chunks of b for which s has no chunk.
func TrimSideTable[T, U any](b *SideTable[U], s *Slab[T]) {
	for c := range b.chunks {
		if c >= len(s.chunks) || s.chunks[c] == nil {
			b.chunks[c] = nil
		}
	}
	if len(s.chunks) < len(b.chunks)/4 {
		b.chunks = slices.Clone(b.chunks[:len(s.chunks)])
	}
}
