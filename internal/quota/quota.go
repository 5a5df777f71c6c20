// Package quota owns the limits on holds and waiters per key prefix, and finds the prefix of a
// key. Its counters are atomics that all shards share. It has no clock, lock or I/O, and knows no
// user. Package internal/access makes a Table, and package shard counts in it.
package quota

import (
	"maps"
	"math"
	"slices"
	"sync/atomic"
)

// Unlimited is the limit of a Counter that only counts.
const Unlimited = math.MaxInt32

// Counter is an exact limit. Any goroutine may use it.
type Counter struct {
	used, limit atomic.Int64
	refused     atomic.Uint64
	_           [40]byte // a cache line of its own
}

// Take takes one, or counts a refusal.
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

// Add counts n more, whatever the limit is; a negative n gives some back.
func (c *Counter) Add(n int) { c.used.Add(int64(n)) }

// SetLimit takes nothing away: the use may stay above the new limit for a while.
func (c *Counter) SetLimit(limit int) { c.limit.Store(int64(limit)) }

// Used returns how many are taken.
func (c *Counter) Used() int { return int(c.used.Load()) }

// Limit returns the limit, or Unlimited.
func (c *Counter) Limit() int { return int(c.limit.Load()) }

// Refused returns how often Take has failed.
func (c *Counter) Refused() uint64 { return c.refused.Load() }

// Quota bounds the keys with one prefix. Holds count as active keys do (§7.7).
type Quota struct {
	Holds, Waiters Counter
	Prefix         string
	Pattern        *Pattern // of Prefix
}

// Limits are those of a Quota.
type Limits struct{ Holds, Waiters int }

// Table has quotas whose prefixes do not overlap. A nil Table has none.
type Table struct {
	prefixes Prefixes
	quotas   []*Quota // as prefixes.All
}

// With returns a table of these quotas. With the same prefixes that is t, with the new limits.
// Any other table starts with nothing used, so each shard has to count again.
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

// Index returns the place in All of the quota of a key, or -1. The table must not be nil.
func (t *Table) Index(key []byte) int { return t.prefixes.Find(key) }

// All returns the quotas by ascending prefix. The caller must not change the slice.
func (t *Table) All() []*Quota {
	if t == nil {
		return nil
	}
	return t.quotas
}
