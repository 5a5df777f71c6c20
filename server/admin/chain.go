package admin

import (
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/loop"
)

// A holder may be slow only because it waits for another key. This file follows such waits, like PostgreSQL's
// pg_blocking_pids. The server knows clients, usually one per process, but not their threads. So a chain is a hint,
// and it stops wherever the next step is not clear.

const (
	maxChainLength = 8

	// minChainWait leaves out the short waits of a busy process's other threads.
	minChainWait = 500 * time.Millisecond

	// grantTimeSlack is how much later than the decision a hold's Granted can be, because it is set at the commit.
	grantTimeSlack = 2 * time.Second
)

// processID identifies a client by the id in its hello, or else by its connection. Names are no help, because two
// processes can share one. The zero value means unknown.
type processID struct {
	client     string
	connection uint32
}

func (s *Server) processOf(connection uint32) processID {
	c, known := s.source.Connection(connection)
	switch {
	case !known || c.Addr.Port() == 0: // port 0 marks the HTTP API, which has one connection for all its callers
		return processID{}
	case c.Client != "":
		return processID{client: c.Client.ID()}
	}
	return processID{connection: c.Number}
}

// processWaits has the keys that one process waits for.
//
// A wait that began before a grant belongs to another thread, so it cannot be why that hold lasts. But a failover or
// restart moves Granted forward, so that rule holds only if the waiter's connection is older than the grant. Each key
// thus has a latest grant that its waits can delay.
type processWaits struct {
	latestGrant map[string]time.Time
	keys        []string // by latestGrant, the latest first
}

// waitsByProcess returns the waits that have lasted minChainWait, except those of standbys in a leader election.
func (s *Server) waitsByProcess(ctx context.Context, now time.Time) (map[processID]processWaits, error) {
	latestGrants := map[processID]map[string]time.Time{}
	err := s.source.Waiters(ctx, func(key string, w *loop.Waiting) {
		if now.Sub(w.Since) < minChainWait || s.groups.Find([]byte(key)).Leader {
			return
		}
		process := s.processOf(w.Connection)
		if process == (processID{}) {
			return
		}
		if latestGrants[process] == nil {
			latestGrants[process] = map[string]time.Time{}
		}
		c, _ := s.source.Connection(w.Connection)
		candidates := []time.Time{latestGrants[process][key], c.Started, w.Since.Add(grantTimeSlack)}
		latestGrants[process][key] = slices.MaxFunc(candidates, time.Time.Compare)
	})
	all := make(map[processID]processWaits, len(latestGrants))
	for process, latest := range latestGrants {
		keys := slices.SortedFunc(maps.Keys(latest), func(a, b string) int { return latest[b].Compare(latest[a]) })
		all[process] = processWaits{latest, keys}
	}
	return all, err
}

// keyAwaitedByHolder returns the key that a holder may be waiting for, given the waits of its process. It returns
// "" if there is none, or more than one. It looks at no more than the hold's own keys and two others.
func keyAwaitedByHolder(hold *loop.Lock, waits processWaits) (key string) {
	if hold.Kept || hold.Holders > 1 {
		return ""
	}
	for candidate := range waits.thatCanDelay(hold) {
		if candidate == string(hold.Key) {
			continue
		}
		if key != "" {
			return ""
		}
		key = candidate
	}
	return key
}

// thatCanDelay yields the awaited keys that can be why the process still has hold: for a reservation those of its set,
// and for a grant those outside its set.
func (w processWaits) thatCanDelay(hold *loop.Lock) iter.Seq[string] {
	return func(yield func(string) bool) {
		if hold.Reserved {
			for _, key := range hold.Set {
				_, isAwaited := w.latestGrant[key]
				if isAwaited && !yield(key) {
					return
				}
			}
			return
		}
		for _, key := range w.keys {
			if w.latestGrant[key].Before(hold.Granted) {
				return
			}
			if !slices.Contains(hold.Set, key) && !yield(key) {
				return
			}
		}
	}
}

// followChain returns what the process of a hold waits for, and so on, or nil if nothing is known.
func (s *Server) followChain(ctx context.Context, hold loop.Lock, now time.Time) *api.Chain {
	waits, err := s.waitsByProcess(ctx, now)
	if err != nil {
		return nil
	}
	var chain api.Chain
	seen := map[string]bool{string(hold.Key): true}
	for !chain.Cycle {
		key := keyAwaitedByHolder(&hold, waits[s.processOf(hold.Connection)])
		if key == "" {
			break
		}
		if len(chain.Keys) == maxChainLength {
			chain.Truncated = true
			break
		}
		next, _, held, err := s.source.Lock(ctx, key, 0)
		if err != nil || !held || next.Granted.IsZero() { // in the pause after a crash, a holder may be only assumed
			break
		}
		chain.Keys = append(chain.Keys, s.describeKey(&next, now))
		chain.Cycle = seen[key]
		seen[key] = true
		hold = next
	}
	if chain.Keys == nil {
		return nil
	}
	return &chain
}
