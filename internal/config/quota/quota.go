// Package quota implements limits on the holds and waiters of all keys with a prefix. Its counters are
// atomics that all shards share. It has no clock, lock or I/O, and knows nothing of users. Package
// internal/config/access supplies the limits, and package shard does the counting.
//
// Citations such as §7.7 refer to docs/reference/protocol.md.
package quota

import (
	"maps"
	"math"
	"slices"
	"sync/atomic"
)

// Unlimited is the limit of a Counter that only counts.
const Unlimited = math.MaxInt32

// Counter counts permits, such as holds, waiters or a user's connections, against an exact limit. It is
// safe for concurrent use.
type Counter struct {
	used, limit atomic.Int64
	refused     atomic.Uint64
	_           [40]byte // pads the Counter to a cache line
}

// Take acquires one permit. At the limit, it counts a refusal and returns false.
func (c *Counter) Take() bool {
	for {
		used := c.used.Load()
		if used >= c.limit.Load() {
			c.refused.Add(1)
			return false
		}
		if c.used.CompareAndSwap(used, used+1) {
			return true
		}
	}
}

// Add adds n permits regardless of the limit; a negative n releases them.
func (c *Counter) Add(n int) { c.used.Add(int64(n)) }

// SetLimit revokes no permits, so the usage may stay above the new limit for a while.
func (c *Counter) SetLimit(limit int) { c.limit.Store(int64(limit)) }

// Used returns the number of permits taken.
func (c *Counter) Used() int { return int(c.used.Load()) }

// Limit returns the limit, or Unlimited.
func (c *Counter) Limit() int { return int(c.limit.Load()) }

// Refused returns how often Take has failed.
func (c *Counter) Refused() uint64 { return c.refused.Load() }

// Quota limits the keys with one prefix. A hold counts until it is released or its expiry is noticed (§7.7).
type Quota struct {
	Holds, Waiters Counter
	Prefix         string
	Pattern        *Pattern // a fast test for Prefix
}

// Limits configures a Quota.
type Limits struct{ Holds, Waiters int }

// Table has quotas whose prefixes do not overlap. A nil Table has none.
type Table struct {
	prefixes Prefixes
	quotas   []*Quota // parallel to prefixes.All()
}

// With returns a table with the given limits. If the prefixes are unchanged, it updates and returns t.
// Otherwise the new table starts with zero usage, so each shard must count its holds and waiters again.
func (t *Table) With(limits map[string]Limits) *Table {
	if len(limits) == 0 {
		return nil
	}
	next := t
	if all := slices.Sorted(maps.Keys(limits)); t == nil || !slices.Equal(all, t.prefixes.all) {
		next = &Table{prefixes: NewPrefixes(all)}
		for i, prefix := range next.prefixes.all {
			q := &Quota{Prefix: prefix, Pattern: &next.prefixes.patterns[i]}
			if former := t.Find([]byte(prefix)); former != nil && former.Prefix == prefix {
				q.Holds.refused.Store(former.Holds.Refused())
				q.Waiters.refused.Store(former.Waiters.Refused())
			}
			next.quotas = append(next.quotas, q)
		}
	}
	for _, q := range next.quotas {
		q.Holds.SetLimit(limits[q.Prefix].Holds)
		q.Waiters.SetLimit(limits[q.Prefix].Waiters)
	}
	return next
}

// Find returns the quota of a key, or nil.
func (t *Table) Find(key []byte) *Quota {
	if t != nil {
		if i := t.prefixes.Find(key); i >= 0 {
			return t.quotas[i]
		}
	}
	return nil
}

// Index returns the index in All of a key's quota, or -1. The table must not be nil.
func (t *Table) Index(key []byte) int { return t.prefixes.Find(key) }

// All returns the quotas by ascending prefix. The caller must not change the slice.
func (t *Table) All() []*Quota {
	if t == nil {
		return nil
	}
	return t.quotas
}
