// Package keygroup owns the groups of KEY_GROUPS: it finds a key's group by the longest prefix, and has the types of
// the groups' rules and counters. Shards count with it, and package admin judges holds by it.
//
// Groups only observe. They never decide who gets or keeps a lock.
package keygroup

import "time"

// MaxGroups limits the series that Prometheus must store, which are about a dozen per group.
const MaxGroups = 256

// Group is the keys with one prefix, and what is normal for them. The zero value stands for all keys without a group.
type Group struct {
	Prefix       string        // as listed, which also names the group
	Wildcard     bool          // Prefix ends in a "*" that stands for any text
	OverdueAfter time.Duration // a longer hold is overdue; 0 means that none is
	Leader       bool          // the keys elect leaders, so long holds and waiting standbys are normal
}

// Stem returns the text with which the group's keys begin.
func (g Group) Stem() string {
	if g.Wildcard {
		return g.Prefix[:len(g.Prefix)-1]
	}
	return g.Prefix
}

// Table is a constant list of groups. A nil Table has none.
type Table struct {
	groups []Group
	root   node
}

// node belongs to a radix tree of the prefixes.
type node struct {
	prefix string // all keys at or below this node begin with it
	group  int    // the index of the group with exactly this prefix; 0 if there is none

	// next[b-lowest] is the child whose prefix continues with the byte b.
	// A table of all 256 would not stay in the CPU's cache.
	next   []*node
	lowest byte
}

// NewTable returns a table of groups whose stems are distinct and not empty, or nil if there are none.
func NewTable(groups ...Group) *Table {
	if len(groups) == 0 {
		return nil
	}
	t := &Table{groups: append([]Group{{}}, groups...)}
	for i, g := range t.groups {
		t.root.insert(g.Stem()).group = i
	}
	return t
}

// insert returns the node for a prefix that begins with n's, and adds it if necessary.
func (n *node) insert(prefix string) *node {
	if prefix == n.prefix {
		return n
	}
	link := n.linkTo(prefix)
	if *link == nil {
		*link = &node{prefix: prefix}
	}
	child := *link
	if common := commonPrefix(prefix, child.prefix); common != child.prefix {
		fork := &node{prefix: common}
		*fork.linkTo(child.prefix) = child
		*link = fork
	}
	return (*link).insert(prefix)
}

// linkTo returns the place of the child that leads to a longer prefix.
func (n *node) linkTo(prefix string) **node {
	b := prefix[len(n.prefix)]
	if n.next == nil {
		n.lowest = b
	}
	if b < n.lowest {
		n.next = append(make([]*node, n.lowest-b), n.next...)
		n.lowest = b
	}
	for int(b-n.lowest) >= len(n.next) {
		n.next = append(n.next, nil)
	}
	return &n.next[b-n.lowest]
}

func commonPrefix(a, b string) string {
	length := 0
	for length < min(len(a), len(b)) && a[length] == b[length] {
		length++
	}
	return a[:length]
}

// All returns the zero Group and then the listed ones, or nothing for a nil Table. The caller must not change them.
func (t *Table) All() []Group {
	if t == nil {
		return nil
	}
	return t.groups
}

// Index returns the position in All of the key's group. t must not be nil.
func (t *Table) Index(key []byte) (group int) {
	for n := &t.root; len(n.prefix) < len(key); {
		matched := len(n.prefix) + 1
		at := int(key[len(n.prefix)] - n.lowest) // a lower byte wraps around, to beyond the last child
		if at >= len(n.next) {
			break
		}
		n = n.next[at]
		if n == nil || len(n.prefix) > len(key) {
			break
		}
		if matched < len(n.prefix) && n.prefix != string(key[:len(n.prefix)]) {
			break
		}
		if n.group != 0 {
			group = n.group
		}
	}
	return group
}

// Find returns the key's group.
func (t *Table) Find(key []byte) Group {
	if t == nil {
		return Group{}
	}
	return t.groups[t.Index(key)]
}

// Lists reports whether the key is an entry of the table in full, and does not merely begin with one.
func (t *Table) Lists(key []byte) bool {
	return len(key) > 0 && len(t.Find(key).Stem()) == len(key)
}
