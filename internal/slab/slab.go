package slab

import (
	"math/bits"
	"slices"

	"ticketing.example/internal/invariants"
)

const (
	chunkShift = 9
	chunkMask  = ChunkItems - 1

	// ChunkItems is how many items are made and given back at once: large
	// enough that a chunk of 64-byte items is 32 KiB, an exact size class of
	// the allocator, and small enough that one lone item left over from a
	// burst pins little.
	ChunkItems = 1 << chunkShift
)

// A Slab keeps items of type T, which must hold no pointers: the memory of a
// freed item is not cleared until the index is handed out again.
//
// The zero value is ready and has no memory. A slab in use keeps at most one
// chunk in which nothing is live, the lowest, so that coming and going at a
// chunk's edge allocates nothing. An emptied slab is therefore always back at
// the memory it had after its very first Alloc: one chunk.
//
// A slab must not be copied after its first use.
type Slab[T any] struct {
	chunks     []*[ChunkItems]T // nil where a chunk was given back; the last is never nil
	headers    []chunkHeader    // one for each of chunks
	nonFull    []uint64         // bit c is set if chunk c is there and has a free item
	searchFrom int              // no word of open below this one has a bit set
	numChunks  int              // chunks that are not nil
	live       int              // items handed out
	spare      int              // 1 + the one chunk in which nothing is live; 0 if none
}

// A head says which items of a chunk are handed out. Heads stand beside the
// chunks and not in them so that a chunk is exactly as large as its items.
type chunkHeader struct {
	used         [ChunkItems / 64]uint64 // a bit an item; of chunk 0 the bit of index 0 is always set
	live         uint16                  // items handed out; index 0 does not count
	nonFullWords uint8                   // bit w is set if used[w] has a clear bit
}

// Alloc hands out an index that is not in use, never 0, and zeroes its item.
// It takes the lowest free index of the lowest chunk with room, so that what is
// live gathers at the bottom and chunks at the top empty out. It allocates
// memory only when every chunk is full.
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
		s.spare = 0 // this was it: there is never another
	}
	h.live++
	s.live++
	j := w<<6 | b
	var zero T
	s.chunks[c][j] = zero
	return uint32(c<<chunkShift | j)
}

// At returns the item of an index that is handed out. The pointer is good until
// the index is freed.
func (s *Slab[T]) At(i uint32) *T {
	if invariants.Debug {
		s.mustBeLive(i)
	}
	return &s.chunks[i>>chunkShift][i&chunkMask]
}

// Free takes an index back. Freeing an index that is not handed out panics:
// a second Free would give one item to two owners.
func (s *Slab[T]) Free(i uint32) {
	c, w, bit := int(i>>chunkShift), i&chunkMask>>6, uint64(1)<<(i&63)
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

// Has reports whether an index is handed out.
func (s *Slab[T]) Has(i uint32) bool {
	c := int(i >> chunkShift)
	return i != 0 && c < len(s.headers) && s.headers[c].used[i&chunkMask>>6]&(1<<(i&63)) != 0
}

// Len returns the number of items handed out.
func (s *Slab[T]) Len() int { return s.live }

// Cap returns the number of items there is memory for. It is 0 before the first
// Alloc and never less than one chunk's after it.
func (s *Slab[T]) Cap() int { return max(0, s.numChunks*ChunkItems-1) } // index 0 is no item

// Live calls f for the live items in order of their index, starting at from (0
// begins), and returns where to go on: the index to pass as from in the next
// call, or 0 when the end is reached. It stops after budget steps; an item is a step, and so is
// a chunk without one. f may free the item it is called for, and any other.
// Items handed out meanwhile may or may not be seen.
func (s *Slab[T]) Live(from uint32, budget int, f func(i uint32)) (next uint32) {
	from = max(from, 1) // index 0 is marked used and is no item
	c, j := int(from>>chunkShift), from&chunkMask
	for ; c < len(s.headers); budget-- { // f may free, and so shorten heads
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

// nextLive returns the first live item of the chunk at or behind j.
func (h *chunkHeader) nextLive(j uint32) (uint32, bool) {
	if h.live == 0 {
		return 0, false
	}
	word := h.used[j>>6] >> (j & 63) << (j & 63)
	for w := j >> 6; ; word = h.used[w] {
		if word != 0 {
			return w<<6 | uint32(bits.TrailingZeros64(word)), true
		}
		if w++; w == uint32(len(h.used)) {
			return 0, false
		}
	}
}

// grow makes a chunk, in the lowest place without one, and points low at it. It
// is called when every chunk is full.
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

// handleEmptyChunk decides what becomes of chunk c, whose last item was freed. Of two
// chunks without an item the upper goes, so chunk 0 always stays.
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

// trim drops the places of given-back chunks at the end, and the memory of the
// places themselves once three of four are unused.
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

// Beside keeps a second item for the indexes of a Slab. What is seldom read stands there,
// so that the items of the Slab stay small. It must hold no pointers either. The zero
// value is ready.
type Beside[T any] struct {
	chunks []*[ChunkItems]T
}

// At returns the second item of an index. It is what was last written there, or zero.
func (b *Beside[T]) At(i uint32) *T {
	c := int(i >> chunkShift)
	if c >= len(b.chunks) || b.chunks[c] == nil {
		b.grow(c)
	}
	return &b.chunks[c][i&chunkMask]
}

func (b *Beside[T]) grow(c int) {
	for c >= len(b.chunks) {
		b.chunks = append(b.chunks, nil)
	}
	b.chunks[c] = new([ChunkItems]T)
}

// Fit gives the memory back that b has beside indexes for which s has none.
func Fit[T, U any](b *Beside[U], s *Slab[T]) {
	for c := range b.chunks {
		if c >= len(s.chunks) || s.chunks[c] == nil {
			b.chunks[c] = nil
		}
	}
	if len(s.chunks) < len(b.chunks)/4 {
		b.chunks = slices.Clone(b.chunks[:len(s.chunks)])
	}
}
