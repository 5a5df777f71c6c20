package scripted

import (
	"slices"

	"ticketing.example/codec"
)

// This file has the lock table's rules for jobs (E14). The only holder that it doubts is one of Server.HoldDeadJob.

// Doubt answers that a job has timed out behind a holder that may be dead (F).
func Doubt() Order { return Refuse(codec.RefusalDoubt) }

// timeoutOf returns the reply to an attempt that has timed out.
func (t *table) timeoutOf(a *attempt) []byte {
	isBehindDeadJob := t.anyBeside(a, func(other *attempt) bool { return other.isDead })
	if a.Job && isBehindDeadJob && !t.isWatched(a) {
		return codec.AppendRefused(nil, a.ID, codec.OpAcquire, codec.RefusalDoubt, a.Key)
	}
	return codec.AppendTimeout(nil, a.ID, a.Key)
}

func (a *attempt) isWatcher() bool { return a.Again && a.token == 0 }

// isWatched reports whether another repeated attempt waits for a key of a.
func (t *table) isWatched(a *attempt) bool { return t.anyBeside(a, (*attempt).isWatcher) }

// anyBeside reports whether another attempt on a key of a matches.
func (t *table) anyBeside(a *attempt, match func(*attempt) bool) bool {
	return slices.ContainsFunc(a.keys(), func(key string) bool {
		return slices.ContainsFunc(t.queues[key], func(other *attempt) bool { return other != a && match(other) })
	})
}

// skipWatchers times out the repeated attempts behind a kept hold that ends.
func (t *table) skipWatchers(kept *attempt) {
	for _, key := range kept.keys() {
		if i := slices.IndexFunc(t.queues[key], (*attempt).isWatcher); i >= 0 {
			t.end(t.queues[key][i])
		}
	}
}
