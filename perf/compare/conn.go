package main

import (
	"fmt"
	"net"
	"time"

	"ticketing.example/bench/engine"
	"ticketing.example/internal/test/servertest"
)

// conn is one pipelined connection of a generator (generator.go). Each of its slots runs one acquire and
// release at a time. It implements engine.Owner.
type conn struct {
	engine.Conn
	g       *generator
	id      int
	lastSeq uint64 // sequence number of the latest attempt
	slots   []slot

	// awaiting is a ring of the slots with a request in flight, for protocols that answer in request order.
	awaiting   []uint16
	head, tail uint32
}

func newConn(g *generator, id int) *conn {
	room := 1 // the ring's size, a power of two
	for room < g.depth {
		room *= 2
	}
	c := &conn{g: g, id: id, slots: make([]slot, g.depth), awaiting: make([]uint16, room)}
	for i := range c.slots {
		c.slots[i].index = uint16(i)
	}
	return c
}

// expect records that s has sent the newest request.
func (c *conn) expect(s *slot) {
	c.awaiting[int(c.tail)&(len(c.awaiting)-1)] = s.index
	c.tail++
}

// first returns the slot that the next reply is for, or nil.
func (c *conn) first() *slot {
	if c.head == c.tail {
		return nil
	}
	return &c.slots[c.awaiting[int(c.head)&(len(c.awaiting)-1)]]
}

// acquire starts a new attempt in s. Its ID, owner, packs the connection ID (16 bits), a sequence number (36)
// and the slot index (12).
func (c *conn) acquire(s *slot) {
	c.lastSeq++
	c.g.acquires++
	s.owner = uint64(c.id)<<48 | c.lastSeq&(1<<36-1)<<12 | uint64(s.index)
	s.state, s.sentAt = awaitingGrant, c.g.now
	c.g.chooseKey(c, s)
	c.Out = c.g.proto.appendAcquire(c.Out, c, s)
}

// granted is called by a protocol when s has acquired its key.
func (c *conn) granted(s *slot) error {
	g := c.g
	if g.recording && s.sentAt >= g.since {
		record(g.latency, g.now-s.sentAt)
	}
	if g.task != pairing { // the other tasks never release
		g.filled++
		s.state = slotIdle
		if g.task == filling && g.acquires < g.fill {
			c.acquire(s)
		}
		return nil
	}
	if g.contended > 0 {
		if err := g.checkContendedGrant(c, s); err != nil {
			return err
		}
	}
	s.state = awaitingRelease
	c.Out = g.proto.appendRelease(c.Out, c, s)
	return nil
}

// checkContendedGrant checks mutual exclusion for the grant of a contended key, and counts a change of holder.
func (g *generator) checkContendedGrant(c *conn, s *slot) error {
	k, me := g.contendedIndex(c, s), int32(c.id*len(c.slots)+int(s.index))
	if g.holder[k] >= 0 {
		return fmt.Errorf("key %s is granted to slot %d while slot %d holds it", s.key, me, g.holder[k])
	}
	if g.lastHolder[k] != me && g.recording {
		g.handOvers++
	}
	g.holder[k], g.lastHolder[k] = me, me
	g.grants[c.id]++
	return nil
}

// released is called by a protocol when s has released its key.
func (c *conn) released(s *slot) {
	c.g.pairs++
	c.acquire(s)
}

// Receive handles the complete replies in b, and writes the requests that follow from them.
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

// Sending marks contended keys as free when their releases are about to be written: from then on another slot
// may be granted them.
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

// Ended fails the measurement.
func (c *conn) Ended(err error) {
	if c.g.broken == nil {
		c.g.broken = fmt.Errorf("connection %d: %w", c.id, err)
	}
}

// dial returns a connected non-blocking socket. greet, unless nil, performs the handshake.
func dial(addr string, greet func(net.Conn) error) (int, error) {
	dialer := net.Dialer{Timeout: servertest.Timeout, KeepAlive: -1}
	raw, err := dialer.Dial("tcp4", addr)
	if err != nil {
		return -1, err
	}
	if greet != nil {
		err := raw.SetDeadline(time.Now().Add(servertest.Timeout))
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

// prepare runs a protocol's one-time setup on a separate connection.
func prepare(p preparer, g *generator) error {
	conn, err := net.Dial("tcp", g.server.Client)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(servertest.Timeout)); err != nil {
		return err
	}
	return p.prepare(conn, g)
}
