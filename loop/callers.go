package loop

import (
	"cmp"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/access"
)

// The HTTP API sends the requests of all users over one connection. It names the user in a hello
// with the id access.UserHello, ahead of the hello with the holder's name (E12.6). Each user gets a
// connection number of its own, an alias. So a shard keeps a number alone, as for any holder.

type alias struct {
	connection uint32
	user       string
}

// callers are the users that a connection of the HTTP API has named.
type callers struct {
	aliases map[string]uint32
	next    uint32 // for the next ordinary hello; 0: it has no user
}

// attributeToUser takes a hello of the HTTP API, and reports whether it only names a user.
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
