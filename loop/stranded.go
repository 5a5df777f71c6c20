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

// noteRedirect records that a client is sent to the leader, so that the cluster learns of clients that cannot reach it.
// Only a hello counts. By its IP address, a client that comes back looks like the next run of a cron job.
func (l *loop) noteRedirect(m *message) {
	if m.Verb == codec.VerbHello && l.member.followsKnownLeader() {
		id := m.Keys[:2*codec.ClientIDSize] // in hex
		l.srv.cfg.Stranded.Redirected(maphash.Bytes(l.srv.seed, id), time.Now())
	}
}
