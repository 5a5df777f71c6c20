package admin

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"ticketing.example/loop"
)

// waitGraph finds the cycles of all wait chains at once. It takes each step by the rule of followChain (chain.go), so
// that the overview lists a deadlock as soon as a key's chain shows it.
type waitGraph struct {
	server  *Server
	waits   map[processID]processWaits
	awaited map[string]bool     // the keys of waits; no other key can be in a cycle
	steps   map[string]waitStep // by held key
}

// waitStep leads from a hold to the key that its process waits for.
type waitStep struct {
	hold loop.Lock
	next string
}

func (s *Server) newWaitGraph(ctx context.Context, now time.Time) (*waitGraph, error) {
	waits, err := s.waitsByProcess(ctx, now)
	if err != nil {
		return nil, err
	}
	g := &waitGraph{server: s, waits: waits, awaited: map[string]bool{}, steps: map[string]waitStep{}}
	for _, ofProcess := range waits {
		for _, key := range ofProcess.keys {
			g.awaited[key] = true
		}
	}
	return g, nil
}

func (g *waitGraph) addHold(hold *loop.Lock) {
	if !g.awaited[string(hold.Key)] || hold.Granted.IsZero() {
		return
	}
	if next := keyAwaitedByHolder(hold, g.waits[g.server.processOf(hold.Connection)]); next != "" {
		step := waitStep{*hold, next}
		step.hold.Key = bytes.Clone(hold.Key)
		g.steps[string(hold.Key)] = step
	}
}

// cycles returns the holds of each cycle in the order of their waits, from the oldest grant on. Call it once, after
// addHold has seen all holds.
func (g *waitGraph) cycles() (all [][]loop.Lock) {
	for key := range g.steps {
		var path []loop.Lock
		for step, found := g.steps[key]; found; step, found = g.steps[key] {
			delete(g.steps, key) // a key has one step, so no other walk can find a new cycle through it
			path = append(path, step.hold)
			key = step.next
		}
		if start := slices.IndexFunc(path, func(hold loop.Lock) bool { return string(hold.Key) == key }); start >= 0 {
			all = append(all, fromOldestGrant(path[start:]))
		}
	}
	return all
}

// fromOldestGrant rotates a cycle, so that it reads the same at each poll.
func fromOldestGrant(cycle []loop.Lock) []loop.Lock {
	oldest := slices.MinFunc(cycle, func(a, b loop.Lock) int {
		return cmp.Or(cmp.Compare(oneIf(a.Reserved), oneIf(b.Reserved)), cmp.Compare(a.Token, b.Token), bytes.Compare(a.Key, b.Key))
	})
	at := slices.IndexFunc(cycle, func(hold loop.Lock) bool { return bytes.Equal(hold.Key, oldest.Key) })
	return slices.Concat(cycle[at:], cycle[:at])
}
