package admin

import (
	"context"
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

type queuedWait struct {
	key       string
	since     time.Time
	connected time.Time // when the waiter's connection was opened
}

// canDelay reports whether the wait can be why its process still has hold. If not, another thread is waiting.
func (w queuedWait) canDelay(hold *loop.Lock) bool {
	if w.key == string(hold.Key) {
		return false
	}
	inSet := slices.Contains(hold.Set, w.key)
	if hold.Reserved {
		return inSet
	}
	// A wait that began before the grant belongs to another thread. But a failover or restart moves Granted forward,
	// so compare the two only if the waiter's connection is older than the grant.
	beganEarlier := w.connected.Before(hold.Granted) && hold.Granted.Sub(w.since) > grantTimeSlack
	return !inSet && !beganEarlier
}

// waitsByProcess returns the waits that have lasted minChainWait, except those of standbys in a leader election.
func (s *Server) waitsByProcess(ctx context.Context, now time.Time) (map[processID][]queuedWait, error) {
	all := map[processID][]queuedWait{}
	err := s.source.Waiters(ctx, func(key string, w *loop.Waiting) {
		if now.Sub(w.Since) < minChainWait || s.groups.Find([]byte(key)).Leader {
			return
		}
		if process := s.processOf(w.Connection); process != (processID{}) {
			c, _ := s.source.Connection(w.Connection)
			all[process] = append(all[process], queuedWait{key, w.Since, c.Started})
		}
	})
	return all, err
}

// keyAwaitedByHolder returns the key that a holder may be waiting for, given the waits of its process. It returns
// "" if there is none, or more than one.
func keyAwaitedByHolder(hold *loop.Lock, waits []queuedWait) (key string) {
	if hold.Kept || hold.Holders > 1 {
		return ""
	}
	for _, w := range waits {
		if !w.canDelay(hold) {
			continue
		}
		if key != "" && key != w.key {
			return ""
		}
		key = w.key
	}
	return key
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
