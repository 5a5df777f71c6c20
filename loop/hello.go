package loop

import (
	"time"

	"ticketing.example/codec"
)

// handleHello answers a hello or a query for MAX_HOLD, the longest total hold time. A hello is the frame with
// which a client opts in to the protocol extensions, and states its client id and holder name (E1). Both
// replies carry MAX_HOLD, in seconds, in the ID field.
func (l *loop) handleHello(s *session, m *message) disposition {
	if m.Verb == codec.VerbMaxHold {
		m.ID = uint64(l.srv.cfg.MaxHold / time.Second)
		return l.answerNow(s, m, codec.StatusExtended)
	}
	l.identify(s, m.Keys)
	return l.welcome(s, m)
}

// identify applies the client id and name of a hello to s. A later hello replaces both, but the session stays
// registered under its first id.
func (l *loop) identify(s *session, hello []byte) {
	client := s.clientOf(hello)
	if s.trusted { // the HTTP API also sends hellos that only name a request's user (callers.go)
		if namesUser(client) {
			l.nameUser(s, client.Name())
			if s.client != "" {
				return // such a hello does not replace the client
			}
		} else {
			s.applyNamedUser()
		}
	}
	first := s.client == ""
	s.client = client
	if first {
		l.register(s)
	}
}

// register indexes s by the client id of its first hello: for operators, and for its user's limit on
// connections (surplus.go).
func (l *loop) register(s *session) {
	l.srv.connections.identify(s)
	if s.user != nil {
		s.tenant.clients.add(s)
	}
}

// welcome appends the reply to a hello.
func (l *loop) welcome(s *session, m *message) disposition {
	m.ID = uint64(l.srv.cfg.MaxHold / time.Second)
	return l.answerNow(s, m, codec.StatusWelcome)
}
