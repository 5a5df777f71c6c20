package loop

import (
	"log/slog"
	"slices"
	"sync"

	"ticketing.example/codec"
	"ticketing.example/shard"
)

// A connection beyond its user's max_connections is a surplus one. It may say hello and nothing
// else, and stays only if it takes the place of a connection of the same client (E12.4).

// teamClients has the sessions that count against a user's max_connections. Its methods are for any
// goroutine. Of requests, only the first ones of a connection call one.
type teamClients struct {
	mu      sync.Mutex
	byID    map[string][]shard.Session // oldest first
	surplus int
}

func (c *teamClients) add(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil {
		c.byID = map[string][]shard.Session{}
	}
	s.identity.clientID = s.client.ID()
	c.byID[s.client.ID()] = append(c.byID[s.client.ID()], s.id)
}

func (c *teamClients) remove(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := s.identity.clientID
	if c.byID[id] = slices.DeleteFunc(c.byID[id], func(one shard.Session) bool { return one == s.id }); len(c.byID[id]) == 0 {
		delete(c.byID, id)
	}
}

func (c *teamClients) sessionsOf(id string) []shard.Session {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.byID[id])
}

// takeSurplus reports whether one more connection may try to replace another.
func (c *teamClients) takeSurplus() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.byID) == 0 || c.surplus == maxSurplus {
		return false
	}
	c.surplus++
	return true
}

func (c *teamClients) giveSurplus() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.surplus--
}

func (l *loop) refuseSurplus(s *session) {
	l.srv.logLimited(&l.srv.sharing.crowd, slog.LevelWarn, "connection refused: the user has reached max_connections",
		"user", s.user.Name, "limit", s.user.MaxConnections, "client", s.addr.String())
	l.srv.refused.Add(1)
	l.endSession(s, EndReset)
}

// askSurplus is ask for a surplus session.
func (l *loop) askSurplus(s *session, m *message) bool {
	if m.Verb == codec.VerbHello && s.client == "" {
		s.client = s.clientOf(m.Keys)
		if len(s.team.clients.sessionsOf(s.client.ID())) > 0 {
			return l.welcome(s, m)
		}
		s.client = ""
	}
	r := &replacement{loop: l, session: s, team: s.team, candidates: s.team.clients.sessionsOf(s.client.ID())}
	if r.hasChannel = m.Verb == codec.VerbHello2; r.hasChannel {
		r.channel, r.generation, _ = codec.ParseHello2(m.Keys)
	}
	s.pause = untilReplaced
	r.try(0)
	return false
}

// replacement looks for a session whose place a surplus one can take: its predecessor in the
// channel, or else one that has been silent. A client that still uses a connection keeps it.
type replacement struct {
	loop                *loop
	session             *session
	team                *team
	candidates          []shard.Session
	hasChannel          bool
	channel, generation uint32
}

// try visits each candidate on its loop, in two rounds. Any loop may call it.
func (r *replacement) try(step int) {
	if step == 2*len(r.candidates) {
		r.loop.do(func() { r.finish(false) })
		return
	}
	id := r.candidates[step%len(r.candidates)]
	other := r.loop.srv.loops[id.Loop]
	other.do(func() {
		former := other.lookup(id)
		if former == nil || former.team != r.team || !former.identity.counted || !r.replaces(other, former, step >= len(r.candidates)) {
			r.try(step + 1)
			return
		}
		former.identity.counted = false
		other.endSession(former, EndReset)
		r.loop.do(func() { r.finish(true) })
	})
}

func (r *replacement) replaces(l *loop, former *session, ifSilent bool) bool {
	if t := former.tenure; t != nil && r.hasChannel && t.channel.number == r.channel {
		return t.generation <= r.generation
	}
	return ifSilent && former.asked == 0 && (former.pause == running || former.out.blocked) && l.now.Sub(former.heard) >= silentAfter
}

// finish admits the session with the place that it has inherited, or with one that is free by now.
func (r *replacement) finish(inherited bool) {
	l, s := r.loop, r.session
	switch {
	case s.state != open && inherited:
		s.identity.connections.Add(-1)
	case s.state != open:
	case inherited || s.identity.connections.Take():
		s.surplus, s.identity.counted = false, true
		if s.team.clients.giveSurplus(); s.client != "" {
			l.register(s)
		}
		l.clearDeadline(s) // surplusTime
		l.endPause(s)
	default:
		l.refuseSurplus(s)
	}
}
