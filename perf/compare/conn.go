package main

import (
	"fmt"
	"net"
	"time"

	"ticketing.example/bench/engine"
	"ticketing.example/internal/test/servertest"
)

// conn is one connection of a generator.
type conn struct {
	engine.Conn
	g     *generator
	id    int
	next  uint64 // number of the next attempt
	slots []slot

	// For protocols that answer in order: a ring of the slots that were asked for.
	awaiting   []uint16
	head, tail uint32
}

func newConn(g *generator, id int) *conn {
	room := 1
	for room < g.depth {
		room *= 2
	}
	c := &conn{g: g, id: id, slots: make([]slot, g.depth), awaiting: make([]uint16, room)}
	for i := range c.slots {
		c.slots[i].index = uint16(i)
	}
	return c
}

// expect notes that the next answer will be for s.
func (c *conn) expect(s *slot) {
	c.awaiting[int(c.tail)&(len(c.awaiting)-1)] = s.index
	c.tail++
}

// first is the slot that the next answer is for.
func (c *conn) first() *slot {
	if c.head == c.tail {
		return nil
	}
	return &c.slots[c.awaiting[int(c.head)&(len(c.awaiting)-1)]]
}

func (c *conn) acquire(s *slot) {
	c.next++
	c.g.acquires++
	s.owner = uint64(c.id)<<48 | c.next&(1<<36-1)<<12 | uint64(s.index)
	s.state, s.sent = awaitingGrant, c.g.now
	c.g.chooseKey(c, s)
	c.Out = c.g.proto.appendAcquire(c.Out, c, s)
}

// granted is called by protocols: s holds its key.
func (c *conn) granted(s *slot) error {
	g := c.g
	if g.recording && s.sent >= g.since {
		record(g.latency, g.now-s.sent)
	}
	if g.task != pairing {
		g.filled++
		s.state = slotIdle
		if g.task == filling && g.acquires < g.fill {
			c.acquire(s)
		}
		return nil
	}
	if g.contended > 0 {
		if err := g.handedOver(c, s); err != nil {
			return err
		}
	}
	s.state = awaitingRelease
	c.Out = g.proto.appendRelease(c.Out, c, s)
	return nil
}

// handedOver judges a grant of a contended key.
func (g *generator) handedOver(c *conn, s *slot) error {
	k, me := g.contendedIndex(c, s), int32(c.id*len(c.slots)+int(s.index))
	if g.holder[k] >= 0 {
		return fmt.Errorf("key %s is granted to slot %d while slot %d holds it", s.key, me, g.holder[k])
	}
	if g.last[k] != me && g.recording {
		g.handOvers++
	}
	g.holder[k], g.last[k] = me, me
	g.grants[c.id]++
	return nil
}

// released is called by protocols: s gave its key back.
func (c *conn) released(s *slot) {
	c.g.pairs++
	c.acquire(s)
}

// Receive handles the replies that are whole and writes what follows from them.
func (c *conn) Receive(b []byte) int {
	c.g.now = nanotime()
	used, err := c.g.proto.parse(c, b)
	if err != nil {
		c.Close()
		c.Ended(err)
		return used
	}
	c.Flush()
	return used
}

// Sending notes that the releases in Out are about to be written: from then on
// another slot may hold their keys.
func (c *conn) Sending() {
	if c.g.contended == 0 || len(c.Out) == 0 {
		return
	}
	for i := range c.slots {
		if s := &c.slots[i]; s.state == awaitingRelease {
			if k := c.g.contendedIndex(c, s); c.g.holder[k] == int32(c.id*len(c.slots)+i) {
				c.g.holder[k] = -1
			}
		}
	}
}

// Ended ends the measurement.
func (c *conn) Ended(err error) {
	if c.g.broken == nil {
		c.g.broken = fmt.Errorf("connection %d: %w", c.id, err)
	}
}

// dial returns a connected socket that does not block. greet, if it is not nil,
// speaks first.
func dial(addr string, greet func(net.Conn) error) (int, error) {
	dialer := net.Dialer{Timeout: servertest.Patience, KeepAlive: -1}
	raw, err := dialer.Dial("tcp4", addr)
	if err != nil {
		return -1, err
	}
	if greet != nil {
		err := raw.SetDeadline(time.Now().Add(servertest.Patience))
		if err == nil {
			err = greet(raw)
		}
		if err != nil {
			raw.Close()
			return -1, err
		}
	}
	return engine.Detach(raw.(*net.TCPConn))
}

// prepare lets a protocol say what it has to say over a connection of its own.
func prepare(p preparer, g *generator) error {
	conn, err := net.Dial("tcp", g.server.Client)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(servertest.Patience)); err != nil {
		return err
	}
	return p.prepare(conn, g)
}
