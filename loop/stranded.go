package loop

import (
	"hash/maphash"
	"time"

	"ticketing.example/codec"
)

// A client is stranded if it reaches a follower, but not the leader. This file tells package stranded about the
// clients that a follower redirects, so that the cluster can notice them.

// maybeAnnounceLeader tells a follower's new client the leader's address, after the handshake of protocol 1. While
// one of the leader's links is cut it does not, so that the client sends a hello, which noteRedirect can count.
func (l *loop) maybeAnnounceLeader(s *session) {
	if !l.member.leads() && !l.srv.cfg.Stranded.NeedsRequests(time.Now()) {
		l.member.announceLeader(s)
	}
}

// noteRedirect records that a client is sent to the leader. Clients are told apart by the id in their hello, so other
// requests do not count. An IP address would not do: two runs of a cron job would look like one client that has
// come back.
func (l *loop) noteRedirect(m *message) {
	if m.Verb == codec.VerbHello && l.member.followsKnownLeader() {
		id := m.Keys[:2*codec.ClientIDSize] // in hex
		l.srv.cfg.Stranded.Redirected(maphash.Bytes(l.srv.seed, id), time.Now())
	}
}
