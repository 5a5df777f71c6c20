package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"time"
)

const (
	// fallbackPoll is how often a fallback session checks whether its tickets still need it.
	fallbackPoll = 100 * time.Millisecond
	// fallbackRounds limits the backoff while that session works, because the next renewal may have to wait for it.
	fallbackRounds = 4
)

// fallback is the session to the previous address of a host that DNS no longer knows (§4.2). Another
// server may have that address, so it carries only the calls of tickets, and teaches the route nothing.
// Meanwhile the connector keeps trying to open an ordinary session. It is under the client's lock.
type fallback struct {
	active  bool                 // the session is being opened, or takes calls
	session *session             // nil unless it takes calls
	tickets map[*Ticket]struct{} // those whose calls it has carried
	leader  string               // the address that the last session named; empty: none
}

// ticketOf returns the ticket that k renews, keeps or releases, or nil.
func ticketOf(k *call) *Ticket { return cmp.Or(k.ticket, k.extends) }

// mayHold reports whether the lease of a ticket may still run.
func (c *Client) mayHold() bool { return c.now() < instant(c.heldUntil.Load()) }

func (c *Client) ticketWaitsLocked() bool {
	line := &c.queue.releases
	return slices.ContainsFunc(line.items[line.head:], func(k *call) bool { return ticketOf(k) != nil })
}

// maybeFallBack follows a connection to addr that has failed with err.
func (c *Client) maybeFallBack(addr string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := &c.fallback
	if !errors.As(err, new(unknownHostError)) || f.active || len(c.live) > 0 || !c.mayHold() || !c.ticketWaitsLocked() {
		return
	}
	leader := f.leader
	*f = fallback{active: true, tickets: make(map[*Ticket]struct{})}
	c.wg.Go(func() {
		if s := c.adoptFallback(c.openFallback(addr, leader, err)); s != nil {
			s.watchTickets()
		}
	})
}

// openFallback connects to the leader if one was named, and else to addr, whose look-up has failed with err.
func (c *Client) openFallback(addr, leader string, err error) (s *session) {
	if leader != "" {
		addr = leader
		s, err = c.open(c.ctx, addr)
	}
	if unknown, ok := errors.AsType[unknownHostError](err); ok {
		s, err = c.openWith(c.ctx, addr, unknown.dialPrevious)
	}
	if err != nil && c.ctx.Err() == nil {
		c.log.Warn("ticketing: no session at the previous address", "addr", addr, "reason", err)
	}
	return s
}

// adoptFallback returns s, or nil if there is none or it is no longer needed.
func (c *Client) adoptFallback(s *session) *session {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s == nil || c.phase == phaseClosed || len(c.live) > 0 {
		c.fallback.active = false
		if s != nil {
			s.raw.Close()
		}
		return nil
	}
	s.isFallback, s.turn = true, -1 // no turn of the route
	c.assignChannelLocked(s)
	c.fallback.session = s
	c.all[s] = struct{}{}
	c.wg.Go(s.run)
	c.counts.connects.Add(1)
	return s
}

// takeForFallbackLocked appends the queued calls of tickets to batch.
func (c *Client) takeForFallbackLocked(batch []*call) []*call {
	c.queue.releases.filter(func(k *call) bool {
		t := ticketOf(k)
		if t == nil || len(batch) == batchFrames {
			return true
		}
		batch, c.fallback.tickets[t] = append(batch, k), struct{}{}
		return false
	})
	return batch
}

// steerFallbackLocked follows an M or L of a fallback session.
func (c *Client) steerFallbackLocked(s *session, leader string) {
	if leader != s.addr && checkAddr(leader) == nil {
		c.fallback.leader = leader
		c.withdrawLocked(s)
	}
}

// watchTickets closes a fallback session when it is withdrawn, or the last of its tickets is over.
func (s *session) watchTickets() {
	for pause(s.c.ctx, fallbackPoll) && s.neededByTickets() {
	}
	s.c.withdraw(s, nil)
	s.killIfIdle(errRetired)
}

func (s *session) neededByTickets() bool {
	c := s.c
	c.mu.Lock()
	if s.retired.Load() {
		c.mu.Unlock()
		return false
	}
	carried := c.fallback.tickets
	tickets := slices.Collect(maps.Keys(carried))
	c.mu.Unlock()
	over := slices.DeleteFunc(tickets, func(t *Ticket) bool { return t.Held() && !t.is(ticketKept) }) // locks the ticket
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range over {
		delete(carried, t)
	}
	if len(carried) > 0 && s.level.Load() != levelUnknown {
		c.route.misses = min(c.route.misses, fallbackRounds*len(c.route.addrs))
	}
	return len(carried) > 0 || s.load.Load() > 0 || c.ticketWaitsLocked()
}

// unknownHostError is "no such host" for a host that had addresses before.
type unknownHostError struct {
	error
	dialPrevious func(ctx context.Context, network, addr string) (net.Conn, error)
}

func (e unknownHostError) Unwrap() error { return e.error }
