package admin

import (
	"slices"
	"sort"
	"time"

	"ticketing.example/internal/config/keygroup"
	"ticketing.example/loop"
)

// Each key in a metric costs Prometheus a series, so only long holds are reported, and only the longest.
const (
	blockedMinHold = 5 * time.Minute
	maxBlockedKeys = 300 // each election with a standby takes a place, unless its group has the rule leader
)

// blockedKey is a key that one client has held for a long time while others want it. The metric
// ticketing_blocked_seconds reports these keys.
type blockedKey struct {
	key  string
	held time.Duration
}

// isBlocked reports whether a hold is long, and others wait for its key or have lately given up. A group's rule
// replaces this judgement.
func isBlocked(hold *loop.Lock, group keygroup.Group, now time.Time) bool {
	switch {
	case group.Leader || group.OverdueAfter != 0:
		return false
	case !isGranted(hold) || now.Sub(hold.Granted) < blockedMinHold:
		return false
	case hold.Waiters > 0:
		return true
	}
	lately := now.Add(-scanInterval - time.Second) // GaveUp has a resolution of one second
	return !hold.Kept && hold.GaveUp.After(lately) // a kept key turns others away on purpose
}

// isGranted is false for a key that a waiting set has reserved, and for a holder that is only assumed after a crash.
func isGranted(hold *loop.Lock) bool { return !hold.Reserved && !hold.Granted.IsZero() }

// addBlocked inserts a key into a list of at most maxBlockedKeys, longest hold first.
func addBlocked(all []blockedKey, key []byte, held time.Duration) []blockedKey {
	at := sort.Search(len(all), func(i int) bool { return all[i].held < held })
	// A listing is not atomic, and a duplicate series would fail the whole scrape.
	if at == maxBlockedKeys || slices.ContainsFunc(all, func(b blockedKey) bool { return b.key == string(key) }) {
		return all
	}
	all = slices.Insert(all, at, blockedKey{string(key), held})
	return all[:min(len(all), maxBlockedKeys)]
}
