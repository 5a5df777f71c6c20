package quota

import (
	"slices"
	"strings"
)

// MaxPrefixes is how many prefixes one Prefixes can have.
const MaxPrefixes = 1024

// Prefixes finds the prefix of a key. It looks only at the bytes in which the prefixes
// differ, and then compares the one candidate. It never changes; the zero value has none.
type Prefixes struct {
	all      []string // ascending; none begins with another
	root     link
	branches []branch
}

// link is 1 + an index into all, or -1 - an index into branches; 0 leads nowhere.
type link int16

type branch struct {
	at   int
	next [256]link // by the key's byte there
}

// NewPrefixes leaves out each prefix that a shorter one covers.
func NewPrefixes(prefixes []string) Prefixes {
	var p Prefixes
	for _, one := range slices.Sorted(slices.Values(prefixes)) {
		if len(p.all) == 0 || !strings.HasPrefix(one, p.all[len(p.all)-1]) {
			p.all = append(p.all, one)
		}
	}
	if len(p.all) > 0 {
		p.root = p.build(0, len(p.all))
	}
	return p
}

func (p *Prefixes) build(from, to int) link {
	if to-from == 1 {
		return link(1 + from)
	}
	var b branch
	for p.all[from][b.at] == p.all[to-1][b.at] {
		b.at++
	}
	for end := from; from < to; from = end {
		for end < to && p.all[end][b.at] == p.all[from][b.at] {
			end++
		}
		b.next[p.all[from][b.at]] = p.build(from, end)
	}
	p.branches = append(p.branches, b)
	return link(-len(p.branches))
}

// All returns the prefixes in ascending order. The caller must not change them.
func (p *Prefixes) All() []string { return p.all }

// Find returns the index in All of the prefix that a key begins with, or -1.
func (p *Prefixes) Find(key []byte) int {
	at := p.root
	for at < 0 {
		b := &p.branches[-1-at]
		if b.at >= len(key) {
			return -1
		}
		at = b.next[key[b.at]]
	}
	if at > 0 {
		if prefix := p.all[at-1]; len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix {
			return int(at - 1)
		}
	}
	return -1
}
