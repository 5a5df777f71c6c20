package main

import (
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"time"

	"ticketing.example/bench/engine"
	"ticketing.example/internal/test/servertest"
)

// task is what slots do.
type task uint8

const (
	pairing task = iota // acquire, release, again
	filling             // acquire a new key each time and keep it, until enough are held
	parking             // acquire once and keep: all but the holders wait
)

// workload is what a generator is told.
type workload struct {
	connections, depth int
	task               task
	wait, lease        uint8 // seconds
	contended          int   // all slots want so many keys; 0: no two want the same
	fill               int   // filling: how many keys
	halfLoad           bool  // pause so that the server uses half of a core
}

// keyPoolSize is how many keys there are to draw from, at least one for each slot.
const keyPoolSize = 131072

// generator is one epoll with all connections to one server.
type generator struct {
	workload
	proto   protocol
	server  *process
	engine  *engine.Engine
	conns   []*conn
	random  rand.PCG
	keyPool []key // of the slots in turns; empty: keys are made anew
	keySeed uint64

	now       int64 // ns, read once after each read
	since     int64 // of this turn: what was sent before waited while the generator did not read
	recording bool
	begun     bool
	broken    error // a connection ended or got a wrong reply
	pairs     int64
	acquires  int        // acquires
	filled    int        // grants that are kept
	latency   *histogram // of this turn

	// With contended keys:
	holder    []int32 // slot of all, for each key; -1: none
	last      []int32 // the one before
	grants    []int64 // by connection
	handOvers int64   // grants to another slot than the last holder
}

// generate returns a load on a running subject.
func (r *rig) generate(p *process, s subject, w workload) (load, error) {
	g, err := newGenerator(p, s.proto(), w)
	if err != nil {
		return nil, err
	}
	r.onClose(g.close)
	return g.run, nil
}

// fill acquires so many keys. They stay held after the connections have closed.
func fill(p *process, s subject, keys int, lease uint8) error {
	g, err := newGenerator(p, s.proto(), workload{connections: 16, depth: 64, task: filling, lease: lease, fill: keys})
	if err != nil {
		return err
	}
	defer g.close()
	return g.acquireAll()
}

// newGenerator dials. prepare is done first.
func newGenerator(p *process, proto protocol, w workload) (*generator, error) {
	g := &generator{workload: w, proto: proto, server: p, keySeed: rand.Uint64()}
	g.random.Seed(rand.Uint64(), rand.Uint64())
	var err error
	if g.engine, err = engine.New(); err != nil {
		return nil, err
	}
	if prep, ok := proto.(preparer); ok {
		if err := prepare(prep, g); err != nil {
			g.close()
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
	}
	var greet func(net.Conn) error
	if p, ok := proto.(greeter); ok {
		greet = p.greet
	}
	each := max(1, keyPoolSize/(w.connections*w.depth))
	for i := range w.connections {
		c := newConn(g, i)
		fd, err := dial(p.Client, greet)
		if err == nil {
			err = g.engine.Add(&c.Conn, fd, 1024+64*g.depth, c)
		}
		if err != nil {
			g.close()
			return nil, fmt.Errorf("%s: connection %d: %w", p.name, i, err)
		}
		g.conns = append(g.conns, c)
		if w.task == pairing && w.contended == 0 {
			for s := range c.slots {
				for range each {
					g.keyPool = append(g.keyPool, makeKey(g.random.Uint64(), g.random.Uint64(), uint16(s)))
				}
			}
		}
	}
	for range w.contended {
		g.holder, g.last = append(g.holder, -1), append(g.last, -1)
	}
	g.grants = make([]int64, w.connections)
	return g, nil
}

// chooseKey gives the slot the key of its next attempt.
func (g *generator) chooseKey(c *conn, s *slot) {
	switch {
	case g.contended > 0:
		s.key = g.contendedKey(g.contendedIndex(c, s))
	case len(g.keyPool) > 0:
		each := len(g.keyPool) / (len(g.conns) * len(c.slots))
		n := c.id*len(c.slots) + int(s.index)
		s.key = g.keyPool[n*each+int(g.random.Uint64()>>32*uint64(each)>>32)]
	default:
		s.key = makeKey(g.random.Uint64(), g.random.Uint64(), s.index)
	}
}

// contendedIndex is the contended key that a slot wants, always the same.
func (g *generator) contendedIndex(c *conn, s *slot) int {
	return (c.id*len(c.slots) + int(s.index)) % g.contended
}

func (g *generator) contendedKey(i int) key { return makeKey(g.keySeed, uint64(i), uint16(i)) }

var epoch = time.Now()

func nanotime() int64 { return int64(time.Since(epoch)) }

// run is a load.
func (g *generator) run(warmup, d time.Duration) (*trial, error) {
	g.now = nanotime()
	g.since, g.recording, g.latency = g.now, false, newHistogram()
	start, end := g.now+int64(warmup), int64(0)
	cpu := g.server.CPU()
	g.begin()
	var t *trial
	for {
		if !g.recording && g.now >= start {
			t = &trial{wall: time.Duration(-g.now), cpu: -g.server.CPU(), pairs: -g.completed()}
			g.recording, end = true, g.now+int64(d)
		}
		// On a busy machine a turn may be too short for the server to get a processor. One
		// that answers what was asked before the turn has measured no acquire yet.
		if g.recording && g.now >= end && g.completed()+t.pairs > 0 && t.cpu+g.server.CPU() > 0 && g.latency.TotalCount() > 0 {
			break
		}
		if g.now > start+int64(d+servertest.Patience) {
			return nil, fmt.Errorf("%s: nothing done within %v", g.server.name, servertest.Patience)
		}
		for g.halfLoad && 2*int64(g.server.CPU()-cpu) > nanotime()-g.since { // a sleep would be too coarse
			runtime.Gosched()
		}
		if err := g.poll(int(max(start, end)-g.now)/int(time.Millisecond) + 1); err != nil {
			return nil, fmt.Errorf("%s: %w", g.server.name, err)
		}
	}
	t.cpu += g.server.CPU()
	t.pairs += g.completed()
	t.wall += time.Duration(g.now)
	t.latency, g.recording = g.latency, false
	t.unfairness = float64(slices.Max(g.grants)) / float64(max(1, slices.Min(g.grants)))
	return t, nil
}

// completed counts what a turn is measured by.
func (g *generator) completed() int64 {
	if g.contended > 0 {
		return g.handOvers
	}
	return g.pairs
}

// begin starts all slots, once.
func (g *generator) begin() {
	if g.begun {
		return
	}
	g.begun = true
	for _, c := range g.conns {
		for i := range c.slots {
			if g.task == filling && g.acquires == g.fill {
				break
			}
			c.acquire(&c.slots[i])
		}
		c.Flush()
	}
}

// poll waits for replies, at most so many milliseconds, and answers them.
func (g *generator) poll(timeoutMillis int) error {
	if err := g.engine.Wait(min(max(timeoutMillis, 1), 50)); err != nil {
		return err
	}
	g.now = nanotime()
	g.engine.Read()
	g.engine.Flush()
	return g.broken
}

// acquireAll takes and keeps the keys of a filling or parking workload: g.fill of them.
func (g *generator) acquireAll() error {
	g.now = nanotime()
	g.begin()
	for last := g.now; g.filled < g.fill; {
		before := g.filled
		if err := g.poll(50); err != nil {
			return fmt.Errorf("%s: %w", g.server.name, err)
		}
		if g.filled > before {
			last = g.now
		}
		if g.now-last > int64(10*time.Second) {
			return fmt.Errorf("%s: %d keys are held and no more come", g.server.name, g.filled)
		}
	}
	return nil
}

func (g *generator) close() {
	g.engine.Close()
}
