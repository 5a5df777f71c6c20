package loop

import (
	"cmp"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/access"
)

// The HTTP API sends the requests of all users over one connection, yet operators should see which user holds
// a lock. So the API first names the user in a hello frame with the reserved id access.UserHello, and then
// sends the ordinary hello with the holder's name (E12.6). Each user gets a connection number of its own, an
// alias. The shard stores only that number, as for any other holder.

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

// attributeToUser handles a hello of the HTTP API. It returns true if the hello only names a user, and so must
// not replace the session's client.
func (l *loop) attributeToUser(s *session, hello replica.Client) bool {
	if hello.ID() != string(access.UserHello[:]) {
		if s.callers != nil {
			s.holderNumber, s.callers.next = cmp.Or(s.callers.next, s.number), 0
		}
		return false
	}
	if s.callers == nil {
		s.callers = &callers{aliases: map[string]uint32{}}
	}
	user := hello.Name()
	if s.callers.aliases[user] == 0 {
		s.callers.aliases[user] = l.srv.connections.addAlias(alias{s.number, user})
	}
	s.callers.next = s.callers.aliases[user]
	return s.client != ""
}

func (c *connections) addAlias(a alias) uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.aliases == nil {
		c.aliases, c.aliasesOf = map[uint32]alias{}, map[uint32][]uint32{}
	}
	number := c.nextNumber()
	c.aliases[number], c.aliasesOf[a.connection] = a, append(c.aliasesOf[a.connection], number)
	return number
}
