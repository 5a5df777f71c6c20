package scripted

import (
	"slices"
	"time"

	"ticketing.example/codec"
)

// User sets the user name that new connections report when they accept level 2.
func (s *Server) User(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.user = name
}

// Refuse answers that the request is refused for this reason (frame F).
func Refuse(why codec.Refusal) Order {
	return reply(func(f Frame) []byte { return codec.AppendRefused(nil, f.ID, f.Op, why, f.Key) })
}

// channel identifies a series of connections of one client, in which each replaces the one before.
type channel struct{ number, generation uint32 }

// hello2 answers a client's second hello frame, which asks for level 2 (E7). Of two connections of one client in
// the same channel, it closes the one with the lower generation (E8).
func (c *Conn) hello2(text []byte) {
	number, generation, _ := codec.ParseHello2(text)
	if !c.parser.Level2 {
		c.Send(codec.AppendNotHeld(nil, codec.Hello2Token, text)) // no first hello was accepted
		return
	}
	t, others := c.srv.table, c.srv.Conns()
	t.mu.Lock()
	for _, other := range others {
		switch {
		case other.channel == nil || other.client != c.client || other.channel.number != number:
		case other.channel.generation > generation:
			c.Cut()
		default:
			other.Cut()
		}
	}
	c.channel = &channel{number, generation}
	t.mu.Unlock()
	welcome := answer(codec.StatusWelcome2, Frame{ID: t.maxHoldSeconds()})
	if c.user != "" {
		welcome = append(welcome[:len(welcome)-1], "="+c.user+"\n"...)
	}
	c.Send(welcome)
}

// inspect answers an inspect request with the key's holders and waiters (E11).
func (t *table) inspect(c *Conn, f Frame, send func([]byte)) {
	conns := c.srv.Conns()
	t.mu.Lock()
	defer t.mu.Unlock()
	var found codec.Inspection
	for _, a := range t.queues[f.Key] {
		if a.token == 0 {
			found.Waiters++
			continue
		}
		found.Limit, found.LargestLimit = max(a.Limit, 1), max(a.Limit, 1)
		found.LeftMillis = max(found.LeftMillis, uint64(max(0, time.Until(a.ends).Milliseconds())))
		found.Own = found.Own || a.conn != nil && a.conn.client == c.client
		found.Disconnected = a.orphan || t.isAbandoned(a, conns)
		for range a.holds() {
			found.Holders++
			if a.Name != "" && found.Holders <= codec.MaxInspected {
				found.Names = append(found.Names, a.Name)
			}
		}
	}
	send(answer(codec.StatusInspected, Frame{ID: f.ID, Key: string(codec.AppendInspection(nil, &found))}))
}

// isAbandoned reports whether a is an exclusive hold that could be kept but is not, and whose client has none of conns open.
func (t *table) isAbandoned(a *attempt, conns []*Conn) bool {
	knowsClient := a.conn != nil && a.conn.channel != nil
	canBeKept := a.Limit <= 1 && time.Duration(a.Lease)*time.Second <= t.maxHold
	if !knowsClient || !canBeKept || a.kept {
		return false
	}
	return !slices.ContainsFunc(conns, func(c *Conn) bool { return c.client == a.conn.client && !c.Ended() })
}
