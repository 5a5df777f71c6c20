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

// task is what each slot (one request in flight) of a generator does.
type task uint8

const (
	pairing task = iota // acquire and release, repeatedly
	filling             // acquire new keys without releasing, until enough are held
	parking             // acquire once and never release, so all slots but the holders wait
)

type workload struct {
	connections, depth int // depth is the number of slots per connection
	task               task
	wait, lease        uint8 // seconds
	contended          int   // number of keys that all slots compete for; 0 means no contention
	fill               int   // filling, parking: number of keys to hold
	halfLoad           bool  // throttle so that the server uses half a CPU
}

// keyPoolSize is the number of pregenerated keys. It is exceeded if necessary to give each slot one.
const keyPoolSize = 131072

// generator is a single-threaded load generator that speaks one server's wire protocol. It drives pipelined
// connections with epoll, and each slot of a connection runs one attempt after another.
type generator struct {
	workload
	proto   protocol
	server  *process
	engine  *engine.Engine
	conns   []*conn
	random  rand.PCG
	keyPool []key  // split evenly among the slots; if empty, each attempt makes a new key
	keySeed uint64 // random seed of the contended keys

	now       int64 // ns; updated after each socket read
	since     int64 // start of this trial, one short measurement; requests sent earlier have no meaningful latency
	recording bool  // the warm-up is over
	begun     bool
	broken    error      // a connection closed or got a wrong reply
	pairs     int64      // completed acquire-release pairs
	acquires  int        // acquires sent
	filled    int        // grants that are never released
	latency   *histogram // acquire latency in this trial

	// With contended keys:
	holder     []int32 // the slot that holds each key, numbered across connections; -1 if none
	lastHolder []int32 // the most recent holder of each key
	grants     []int64 // number of grants per connection
	handOvers  int64   // grants to a slot other than the previous holder
}

// generate returns a load that runs w against p, a running server of the subject s.
func (r *rig) generate(p *process, s subject, w workload) (load, error) {
	g, err := newGenerator(p, s.proto(), w)
	if err != nil {
		return nil, err
	}
	r.onClose(g.close)
	return g.run, nil
}

// fill acquires the given number of keys. They stay held after the connections have closed.
func fill(p *process, s subject, keys int, lease uint8) error {
	g, err := newGenerator(p, s.proto(), workload{connections: 16, depth: 64, task: filling, lease: lease, fill: keys})
	if err != nil {
		return err
	}
	defer g.close()
	return g.acquireAll()
}

// newGenerator runs the protocol's setup, if any, and opens the connections.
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
		g.holder, g.lastHolder = append(g.holder, -1), append(g.lastHolder, -1)
	}
	g.grants = make([]int64, w.connections)
	return g, nil
}

func (g *generator) chooseKey(c *conn, s *slot) {
	switch {
	case g.contended > 0:
		s.key = g.contendedKey(g.contendedIndex(c, s))
	case len(g.keyPool) > 0:
		each := len(g.keyPool) / (len(g.conns) * len(c.slots))
		n := c.id*len(c.slots) + int(s.index)
		s.key = g.keyPool[n*each+int(g.random.Uint64()>>32*uint64(each)>>32)] // a random one of the slot's keys
	default:
		s.key = makeKey(g.random.Uint64(), g.random.Uint64(), s.index)
	}
}

// contendedIndex returns which contended key a slot requests. It never changes.
func (g *generator) contendedIndex(c *conn, s *slot) int {
	return (c.id*len(c.slots) + int(s.index)) % g.contended
}

func (g *generator) contendedKey(i int) key { return makeKey(g.keySeed, uint64(i), uint16(i)) }

var epoch = time.Now()

func nanotime() int64 { return int64(time.Since(epoch)) }

// run performs one trial, and so implements load.
func (g *generator) run(warmup, d time.Duration) (*trial, error) {
	g.now = nanotime()
	g.since = g.now
	g.recording = false
	g.latency = newHistogram()
	warmupEnd := g.now + int64(warmup)
	phaseEnd := warmupEnd // of the warm-up, and then of the measurement
	cpu := g.server.CPU()
	g.begin()
	var before reading
	for {
		if !g.recording && g.now >= warmupEnd {
			before = g.reading()
			g.recording = true
			phaseEnd = g.now + int64(d)
		}
		if g.recording && g.now >= phaseEnd && g.hasSample(before) {
			break
		}
		if g.now > warmupEnd+int64(d+servertest.Timeout) {
			return nil, fmt.Errorf("%s: nothing done within %v", g.server.name, servertest.Timeout)
		}
		for g.halfLoad && 2*int64(g.server.CPU()-cpu) > nanotime()-g.since { // a sleep would be too coarse
			runtime.Gosched()
		}
		if err := g.poll(int(phaseEnd-g.now)/int(time.Millisecond) + 1); err != nil {
			return nil, fmt.Errorf("%s: %w", g.server.name, err)
		}
	}
	t := g.reading().since(before)
	t.latency, g.recording = g.latency, false
	t.unfairness = float64(slices.Max(g.grants)) / float64(max(1, slices.Min(g.grants)))
	return t, nil
}

func (g *generator) reading() reading {
	return reading{nanos: g.now, cpu: g.server.CPU(), pairs: g.completed()}
}

// hasSample reports whether the trial has progress, CPU time and a latency. On a busy machine, the server may get no CPU
// during a trial, or only answer earlier requests.
func (g *generator) hasSample(before reading) bool {
	return g.completed() > before.pairs && g.server.CPU() > before.cpu && g.latency.TotalCount() > 0
}

// completed returns the work done so far: hand-overs if keys are contended, otherwise pairs.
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

// poll waits up to timeoutMillis for replies, handles them, and sends the next requests.
func (g *generator) poll(timeoutMillis int) error {
	if err := g.engine.Wait(min(max(timeoutMillis, 1), 50)); err != nil {
		return err
	}
	g.now = nanotime()
	g.engine.Read()
	g.engine.Flush()
	return g.broken
}

// acquireAll runs a filling or parking workload until g.fill keys are held.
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
