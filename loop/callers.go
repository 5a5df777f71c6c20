package loop

import (
	"cmp"

	"ticketing.example/internal/config/access"
	"ticketing.example/internal/replica"
)

// The HTTP API sends the requests of all users over one connection, yet operators should see which user holds
// a lock. A shard records a holder's connection number, so each user gets a number of its own, an alias.
// The API sends two hellos (frames with a client id and name). The first has the reserved id access.UserHello
// and names the user. The second, ordinary one names the holder (protocol-extensions.md E12.6).

// alias is the real connection and the user that an alias number stands for.
type alias struct {
	connection uint32
	user       string
}

// callers are the users that a connection of the HTTP API has named.
type callers struct {
	aliases map[string]uint32 // alias numbers by user name
	next    uint32            // the alias for the next ordinary hello; 0 if no user was named
}

// namesUser reports whether a hello of the HTTP API is the first kind, which names a user.
func namesUser(hello replica.Client) bool { return hello.ID() == string(access.UserHello[:]) }

// nameUser saves a user's alias for the next ordinary hello. It creates the alias if the user has none yet.
func (l *loop) nameUser(s *session, user string) {
	if s.callers == nil {
		s.callers = &callers{aliases: map[string]uint32{}}
	}
	if s.callers.aliases[user] == 0 {
		s.callers.aliases[user] = l.srv.connections.addAlias(alias{s.number, user})
	}
	s.callers.next = s.callers.aliases[user]
}

// applyNamedUser switches s to the alias of the user just named, or else back to its own number.
func (s *session) applyNamedUser() {
	if s.callers != nil {
		s.holderNumber = cmp.Or(s.callers.next, s.number)
		s.callers.next = 0
	}
}

func (c *connections) addAlias(a alias) uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.aliases == nil {
		c.aliases, c.aliasesOf = map[uint32]alias{}, map[uint32][]uint32{}
	}
	number := c.nextNumber()
	c.aliases[number] = a
	c.aliasesOf[a.connection] = append(c.aliasesOf[a.connection], number)
	return number
}
