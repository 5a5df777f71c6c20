package loop

import (
	"hash/maphash"
	"time"

	"ticketing.example/codec"
)

// maybeAnnounceLeader follows the handshake of protocol 1. Package stranded says why it may wait for a request instead.
func (l *loop) maybeAnnounceLeader(s *session) {
	if !l.member.leads() && !l.srv.cfg.Stranded.NeedsRequests(time.Now()) {
		l.member.announceLeader(s)
	}
}

// noteRedirect records that a request of s is sent to the leader, so that the cluster learns of clients that cannot
// reach it. A client that begins without a hello has no id, and is known by its IP address.
func (l *loop) noteRedirect(s *session, m *message) {
	if l.member.leader == "" || s.trusted {
		return
	}
	ip := s.addr.Addr().As16()
	identity := ip[:]
	if m.Verb == codec.VerbHello {
		identity = m.Keys[:2*codec.ClientIDSize] // in hex
	}
	l.srv.cfg.Stranded.Redirected(maphash.Bytes(l.srv.seed, identity), time.Now())
}
