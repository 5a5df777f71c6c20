package sim

import (
	"slices"
	"strings"

	"ticketing.example/cluster/state"
)

// The laws of queues, which no single client can see.

// checkOrder judges a grant: no attempt that arrived earlier for the same first key still waits.
func (j *judge) checkOrder(s *server, r *request) {
	for _, other := range s.parked {
		if other.arrival < r.arrival && other.keys()[0] == r.keys()[0] {
			j.wrong("an attempt on %q overtakes one on %q", r.key, other.key)
		}
	}
}

// atRest judges a leader with no mail and no turn in flight: each waiter has a holder to wait for.
func (j *judge) atRest(s *server) {
	for loop := range s.shards {
		if len(s.mail[loop])+len(s.turns[loop]) > 0 {
			return
		}
	}
	for _, r := range s.parked {
		if !slices.ContainsFunc(r.keys(), s.isBlocked) {
			j.wrong("an attempt waits for %q, which nothing blocks", r.key)
		}
	}
}

// isBlocked reports whether a waiter of the key does not fit beside its holders, or is a set that waits for a later key.
func (s *server) isBlocked(key string) bool {
	holders := slices.DeleteFunc(slices.Collect(s.n.core.Machine().Held), func(h state.Held) bool {
		return !slices.Contains(strings.Fields(h.Key), key)
	})
	for _, r := range s.parked {
		full := len(holders) > 0 && (r.limit != holders[0].Limit || len(holders) == int(r.limit))
		if at := slices.Index(r.keys(), key); at >= 0 && (full || slices.ContainsFunc(r.keys()[at+1:], s.isBlocked)) {
			return true
		}
	}
	return false
}
