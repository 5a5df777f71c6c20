package loop

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"ticketing.example/auth"
	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/internal/socket"
	"ticketing.example/lease"
)

// Connection is a client's connection as operators see it.
type Connection struct {
	Number  uint32 // of this life of the server; never 0
	Addr    netip.AddrPort
	Name    string         // in the client's certificate; empty without one
	Client  replica.Client // of its first hello; empty without one
	User    string         // of ACCESS_FILE; empty without one
	Started time.Time
	Ended   time.Time // zero while it lives

	secret *auth.Secrets // the one that was accepted; nil: none was needed
}

// Label names a client that gave no name; empty for the zero Connection.
func (c *Connection) Label() string {
	switch {
	case c.Number == 0:
		return ""
	case c.Name != "":
		return c.Name + " at " + c.Addr.String()
	}
	return c.Addr.String()
}

// connections names the connections that may hold a lock: those that live, and those that
// ended while a lease of theirs could still last. So a shard keeps a number alone. Its
// methods are for any goroutine; of requests, only a connection's first hello calls one.
type connections struct {
	mu        sync.Mutex
	last      uint32
	byNumber  map[uint32]Connection
	byClient  map[string][]uint32 // by client id, oldest first: its live connections, or else the one that ended last
	ended     []uint32            // in this order
	recent    []uint32            // likewise, users' connections that were granted no key
	aliases   map[uint32]alias    // by numbers that no connection has (callers.go)
	aliasesOf map[uint32][]uint32 // by the number of their connection
}

// maxEnded is how many ended connections are known. Of a holder beyond them, operators see
// the owner number alone.
const maxEnded = 16384

// maxRecent is how many ended connections of users are known although they hold nothing. The
// history looks up the user of a timeout a moment later, when a command has already exited.
const maxRecent = 1024

// add gives s its number.
func (c *connections) add(s *session, started time.Time) {
	var name string
	if s.tls != nil {
		if certificates := s.tls.State().PeerCertificates; len(certificates) > 0 {
			name = certificates[0].Subject.CommonName
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byNumber == nil {
		c.byNumber, c.byClient = map[uint32]Connection{}, map[string][]uint32{}
	}
	s.number = c.nextNumber()
	s.holderNumber = s.number
	c.byNumber[s.number] = Connection{Number: s.number, Addr: s.addr, Name: name, Started: started}
}

func (c *connections) nextNumber() uint32 {
	if c.last++; c.last == 0 {
		c.last = 1
	}
	return c.last
}

// end takes note that s has ended. If s was granted no key, it is forgotten, or soon if it has a user.
func (c *connections) end(s *session, now time.Time, longestHold time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.byNumber[s.number]
	one.Ended = now
	c.byNumber[s.number] = one
	if id := one.Client.ID(); len(c.byClient[id]) > 1 {
		c.unlist(id, s.number)
	}
	switch {
	case s.wasGranted:
		c.ended = append(c.ended, s.number)
	case one.User != "":
		if c.recent = append(c.recent, s.number); len(c.recent) > maxRecent {
			c.forget(c.recent[0])
			c.recent = c.recent[1:]
		}
	default:
		c.forget(s.number)
	}
	for len(c.ended) > 0 && (len(c.ended) > maxEnded || now.Sub(c.byNumber[c.ended[0]].Ended) > longestHold) {
		c.forget(c.ended[0])
		c.ended = c.ended[1:]
	}
}

func (c *connections) forget(number uint32) {
	c.unlist(c.byNumber[number].Client.ID(), number)
	for _, one := range c.aliasesOf[number] {
		delete(c.aliases, one)
	}
	delete(c.aliasesOf, number)
	delete(c.byNumber, number)
}

func (c *connections) unlist(id string, number uint32) {
	c.byClient[id] = slices.DeleteFunc(c.byClient[id], func(one uint32) bool { return one == number })
	if len(c.byClient[id]) == 0 {
		delete(c.byClient, id)
	}
}

func (c *connections) identify(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.byNumber[s.number]
	one.Client = s.client
	c.byNumber[s.number] = one
	live := c.byClient[s.client.ID()]
	if len(live) == 1 && !c.byNumber[live[0]].Ended.IsZero() {
		live = live[:0]
	}
	c.byClient[s.client.ID()] = append(live, s.number)
}

func (c *connections) setUser(s *session, user string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.byNumber[s.number]
	one.User = user
	c.byNumber[s.number] = one
}

func (c *connections) setSecret(s *session, secret *auth.Secrets) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.byNumber[s.number]
	one.secret = secret
	c.byNumber[s.number] = one
}

// resolveHolder returns the connection that stands for a holder now, as its client may have reconnected,
// and the holder's user, if that is known.
func (c *connections) resolveHolder(granted uint32, client replica.Client) (number uint32, user string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one, known := c.findLocked(granted)
	if known && (one.Ended.IsZero() || client == "") {
		return one.Number, one.User
	}
	number = cmp.Or(one.Number, granted)
	if all := c.byClient[client.ID()]; len(all) > 0 {
		number = all[len(all)-1]
	}
	return number, cmp.Or(one.User, c.byNumber[number].User)
}

// find returns the connection with a number, if it is still known.
func (c *connections) find(number uint32) (Connection, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.findLocked(number)
}

func (c *connections) findLocked(number uint32) (Connection, bool) {
	if a, ok := c.aliases[number]; ok {
		one := c.byNumber[a.connection]
		one.User = a.user
		return one, true
	}
	one, known := c.byNumber[number]
	return one, known
}

// Connection returns the connection with a number: one that lives, or one that ended while
// it may still hold a lock. For the number in a shard.Note of the HTTP API, User is the caller's.
func (srv *Server) Connection(number uint32) (Connection, bool) { return srv.connections.find(number) }

// wallTime is the time of day of an instant; zero for 0.
func (srv *Server) wallTime(t lease.Instant) time.Time {
	if t == 0 {
		return time.Time{}
	}
	return srv.start.Add(time.Duration(t - firstInstant))
}

// longestHold is how long a lock can last after its client is gone.
func (srv *Server) longestHold() time.Duration {
	return max(codec.MaxLease*time.Second, srv.cfg.MaxHold)
}

// LiveConnection is a connection with the numbers that show whether its client hangs.
type LiveConnection struct {
	Connection
	Awaits  int      // attempts that wait
	Awaited []string // their keys, the first few
	Unread  int      // bytes of replies that the client has not acknowledged

	OldSecret bool // its secret is not the first of its file, or no longer there
}

const (
	connectionsPerTurn = 256 // connections that a loop looks at in a turn: a system call each
	awaitedShown       = 5   // keys in LiveConnection.Awaited
)

// Connections returns all connections that are served.
func (srv *Server) Connections(ctx context.Context) (all []LiveConnection, err error) {
	at := map[uint32]int{} // by number: in all
	for _, l := range srv.loops {
		for from, more := 0, true; more; from += connectionsPerTurn {
			var chunk []LiveConnection
			if err := srv.runOn(ctx, l, func() {
				upTo := min(from+connectionsPerTurn, len(l.slots))
				for _, one := range l.slots[min(from, upTo):upTo] {
					if s := one.session; s != nil {
						unread := socket.Unacknowledged(s.fd)
						if s.out.frames != nil {
							unread += len(s.out.frames.B) - s.out.sent
						}
						chunk = append(chunk, LiveConnection{Connection: Connection{Number: s.number}, Unread: unread})
					}
				}
				more = upTo < len(l.slots)
			}); err != nil {
				return nil, err
			}
			for _, one := range chunk {
				if known, ok := srv.connections.find(one.Number); ok { // else it has just ended
					one.Connection, one.OldSecret = known, srv.usesOldSecret(&known)
					at[one.Number] = len(all)
					all = append(all, one)
				}
			}
		}
	}
	err = srv.Waiters(ctx, func(key string, w *Waiting) {
		if i, ok := at[w.Connection]; ok {
			if all[i].Awaits++; len(all[i].Awaited) < awaitedShown {
				all[i].Awaited = append(all[i].Awaited, key)
			}
		}
	})
	if err != nil && !errors.Is(err, replica.ErrNotLeader) { // clients of a follower wait for nothing
		return nil, err
	}
	return all, nil
}

// EndConnection closes a connection for an operator, and reports whether it was there. Its
// client leaves all queues, and keeps the locks that it has.
func (srv *Server) EndConnection(ctx context.Context, number uint32) (found bool, err error) {
	for _, l := range srv.loops {
		here := make(chan bool, 1)
		if err := srv.runOn(ctx, l, func() {
			for i := range l.slots {
				if s := l.slots[i].session; s != nil && s.number == number {
					l.endSession(s, EndOperator)
					here <- true
					return
				}
			}
			here <- false
		}); err != nil {
			return false, err
		}
		if <-here {
			return true, nil
		}
	}
	return false, nil
}
