package quota

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"
)

// MaxPrefixes is how many prefixes one Prefixes can have.
const MaxPrefixes = 1024

// Prefixes is an immutable set of prefixes that finds the one a key begins with. It is a trie that branches
// only on the bytes in which the prefixes differ, so Find ends by comparing the one candidate in full. The
// zero value is empty.
type Prefixes struct {
	all      []string  // ascending; none begins with another
	patterns []Pattern // parallel to all
	root     link
	branches []branch
}

// link is an edge of the trie: 1+i for the leaf all[i], -1-i for branches[i], or 0 for none.
type link int16

type branch struct {
	offset int
	next   [256]link // indexed by key[offset]
}

// NewPrefixes builds the set, leaving out each prefix that a shorter one covers.
func NewPrefixes(prefixes []string) Prefixes {
	var p Prefixes
	for _, one := range slices.Sorted(slices.Values(prefixes)) {
		if len(p.all) == 0 || !strings.HasPrefix(one, p.all[len(p.all)-1]) {
			p.all, p.patterns = append(p.all, one), append(p.patterns, patternOf(one))
		}
	}
	if len(p.all) > 0 {
		p.root = p.build(0, len(p.all))
	}
	return p
}

// build returns the subtree for all[from:to].
func (p *Prefixes) build(from, to int) link {
	if to-from == 1 {
		return link(1 + from)
	}
	var b branch
	// The prefixes are sorted, so all share the bytes that the first and the last share.
	for p.all[from][b.offset] == p.all[to-1][b.offset] {
		b.offset++
	}
	for end := from; from < to; from = end {
		for end < to && p.all[end][b.offset] == p.all[from][b.offset] {
			end++
		}
		b.next[p.all[from][b.offset]] = p.build(from, end)
	}
	p.branches = append(p.branches, b)
	return link(-len(p.branches))
}

// Pattern tests for one prefix of up to 16 bytes by comparing two 8-byte words, which may overlap.
// Consecutive requests often share a prefix, so a caller caches the last Pattern, and calls Find only if that
// does not match.
type Pattern struct {
	minKeyLen, lastOffset int    // lastOffset is where the second word begins
	mask                  uint64 // applies to both words; hides the bytes beyond a short prefix
	first, last           uint64
}

func patternOf(prefix string) Pattern {
	if len(prefix) > 16 {
		return Pattern{minKeyLen: math.MaxInt} // matches nothing
	}
	var text [16]byte
	copy(text[:], prefix)
	p := Pattern{minKeyLen: max(8, len(prefix)), lastOffset: max(0, len(prefix)-8), mask: 1<<(8*min(8, len(prefix))) - 1}
	p.first, p.last = binary.LittleEndian.Uint64(text[:]), binary.LittleEndian.Uint64(text[p.lastOffset:])
	return p
}

// Matches has no false positives. It has false negatives for a nil Pattern, a key below 8 bytes, and a prefix
// above 16 bytes.
func (p *Pattern) Matches(key []byte) bool {
	return p != nil && len(key) >= p.minKeyLen &&
		binary.LittleEndian.Uint64(key)&p.mask == p.first && binary.LittleEndian.Uint64(key[p.lastOffset:])&p.mask == p.last
}

// Pattern returns the Pattern of the prefix that key begins with, or nil.
func (p *Prefixes) Pattern(key []byte) *Pattern {
	if i := p.Find(key); i >= 0 {
		return &p.patterns[i]
	}
	return nil
}

// All returns the prefixes in ascending order. The caller must not change them.
func (p *Prefixes) All() []string { return p.all }

// Find returns the index in All of the prefix that a key begins with, or -1.
func (p *Prefixes) Find(key []byte) int {
	at := p.root
	for at < 0 {
		b := &p.branches[-1-at]
		if b.offset >= len(key) {
			return -1
		}
		at = b.next[key[b.offset]]
	}
	if at > 0 {
		if prefix := p.all[at-1]; len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix {
			return int(at - 1)
		}
	}
	return -1
}
