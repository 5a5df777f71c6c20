package loop

import (
	"crypto/rand"
	"log/slog"
	"strings"

	"ticketing.example/auth"
	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
)

// greet begins the handshake of s: in both protocols the server speaks first (§8.1).
func (l *loop) greet(s *session) {
	var text [auth.V3HelloSize]byte
	switch {
	case s.parser.Protocol == codec.Protocol3:
		_, _ = rand.Read(s.nonce[:]) // it never fails
		l.sendHandshake(s, l.srv.v3Node().AppendHello(text[:0], s.nonce))
	case l.srv.secrets.Load() != nil && !s.trusted:
		nonce, _ := auth.NewNonce(rand.Reader)
		copy(s.nonce[:], nonce[:])
		l.sendHandshake(s, auth.AppendGreeting(text[:0], nonce))
	default:
		l.sendHandshake(s, append(text[:0], auth.OpenGreeting...))
		l.enter(s, fresh)
		l.member.announceLeader(s)
		return
	}
	l.enter(s, authenticating)
	l.setDeadline(s, s.accepted.Add(auth.Timeout))
}

// consumeProof judges the proof of a client of protocol 3 and returns its length.
func (l *loop) consumeProof(s *session, b []byte) int {
	node := l.srv.v3Node()
	n, outcome := l.authenticate(s, func(secrets *auth.Secrets) (int, auth.Verdict) { return node.Step(b, s.nonce, secrets) })
	switch outcome {
	case auth.Accepted:
		l.sendHandshake(s, []byte{auth.V3Accepted})
		l.enter(s, open)
		l.member.announceLeader(s)
	case auth.Denied:
		l.sendHandshake(s, []byte{auth.V3Refused})
		l.endSession(s, EndAuthFailed)
	}
	return n
}

// v3Node returns what a client of protocol 3 must know of this node.
func (srv *Server) v3Node() *auth.V3Node {
	node := auth.V3Single()
	if srv.cfg.Replica != nil {
		node = auth.V3Member(srv.cfg.ClusterName, codec.NoSlot)
	}
	if slots, ok := srv.cfg.Replica.(replica.Slots); ok {
		node.Slot = slots.Slot()
	}
	return &node
}

// firstDialect is that of a client that has sent a digest (§1.11).
func (srv *Server) firstDialect() codec.Dialect {
	if srv.cfg.LegacyClients {
		return codec.Undecided
	}
	return codec.PreferStandard
}

// hintLegacy logs that the first acquire of s may be that of a 0.3 client. Read in the standard
// format, the key of such a client begins with the end of its owner: often a NUL.
func (l *loop) hintLegacy(s *session, first *codec.Command) {
	if s.parser.Dialect == codec.Wide || first.WaitMillis == 0 && first.Keys[0] == 0 {
		l.srv.logLimited(&l.srv.legacyLog, slog.LevelWarn, "this looks like a 0.3 client; set LEGACY_CLIENTS=true, or its acquires "+
			"that are also legal in the standard format lock other keys", "client", s.addr.String())
	}
}

// consumeDigest judges the client's line (§8.2) and returns its length.
func (l *loop) consumeDigest(s *session, b []byte) int {
	h := auth.Handshake{Nonce: [auth.NonceSize]byte(s.nonce[:])}
	switch n, outcome := l.authenticate(s, func(secrets *auth.Secrets) (int, auth.Verdict) { return h.Step(b, secrets) }); {
	case outcome == auth.Accepted:
		s.parser.Dialect = l.srv.firstDialect()
		l.enter(s, open)
		l.member.announceLeader(s)
		return n
	case outcome == auth.Denied || speaksTLS(s, b): // a line of TLS may never end
		l.endSession(s, EndAuthFailed)
	case outcome == auth.TooLong:
		l.endSession(s, EndLineTooLong)
	default:
		return 0
	}
	l.hintTLS(s, b)
	return 0
}

// skipDigest returns the length of the digest of the empty secret, if b begins with
// it (§8.6). While b may become that digest, nothing is taken.
func (l *loop) skipDigest(s *session, b []byte) int {
	if len(b) < len(auth.OpenResponse) && strings.HasPrefix(auth.OpenResponse, string(b)) {
		return 0
	}
	l.enter(s, open)
	if auth.HasOpenResponse(b) {
		s.parser.Dialect = l.srv.firstDialect()
		return len(auth.OpenResponse)
	}
	return 0
}
