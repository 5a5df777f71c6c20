package loop

import (
	"time"

	"ticketing.example/codec"
)

// handleHello answers a hello, or the question for MAX_HOLD.
func (l *loop) handleHello(s *session, m *message) bool {
	if m.Verb == codec.VerbMaxHold {
		m.ID = uint64(l.srv.cfg.MaxHold / time.Second)
		return l.answerNow(s, m, codec.StatusExtended)
	}
	l.identify(s, m.Keys)
	return l.welcome(s, m)
}

// identify takes the client id and the name of a hello.
func (l *loop) identify(s *session, hello []byte) {
	client := s.clientOf(hello)
	if s.trusted && l.attributeToUser(s, client) {
		return
	}
	first := s.client == ""
	if s.client = client; first {
		l.register(s)
	}
}

// register makes s known by the id of its first hello.
func (l *loop) register(s *session) {
	if l.srv.connections.identify(s); s.user != nil {
		s.tenant.clients.add(s)
	}
}

func (l *loop) welcome(s *session, m *message) bool {
	m.ID = uint64(l.srv.cfg.MaxHold / time.Second)
	return l.answerNow(s, m, codec.StatusWelcome)
}
