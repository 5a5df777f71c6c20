package loop

import (
	"crypto/rand"
	"log/slog"
	"strings"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

// greet starts the authentication handshake of s. In both client protocols, 1 and 3, the server speaks first. If
// it has a secret, it sends a nonce, and the client answers with a digest of secret and nonce (§8). Protocol 3
// calls that answer a proof, and has this exchange even without a secret.
func (l *loop) greet(s *session) {
	var text [auth.V3HelloSize]byte
	switch {
	case s.parser.Protocol == codec.Protocol3:
		_, _ = rand.Read(s.nonce[:]) // crypto/rand never fails
		l.sendHandshake(s, l.srv.v3Node().AppendHello(text[:0], s.nonce))
	case l.srv.secrets.Load() != nil && !s.trusted:
		nonce, _ := auth.NewNonce(rand.Reader)
		copy(s.nonce[:], nonce[:])
		l.sendHandshake(s, auth.AppendGreeting(text[:0], nonce))
	default:
		l.sendHandshake(s, append(text[:0], auth.OpenGreeting...))
		l.enter(s, fresh)
		l.maybeAnnounceLeader(s)
		return
	}
	l.enter(s, authenticating)
	l.setDeadline(s, s.accepted.Add(auth.Timeout))
}

// consumeProof verifies the proof of a protocol 3 client, and returns the number of bytes consumed.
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

// firstDialect returns the initial dialect, or acquire format, of a client that has sent a digest. It may be a
// third-party client up to version 0.3, which uses codec.Wide; its first acquire decides (§1.11).
func (srv *Server) firstDialect() codec.Dialect {
	if srv.cfg.LegacyClients {
		return codec.Undecided
	}
	return codec.PreferStandard
}

// hintLegacy logs a warning if the first acquire of s may come from a 0.3 client. Read in the standard format,
// its wait is 0, and its key begins with the end of the owner id, which is often a NUL.
func (l *loop) hintLegacy(s *session, first *codec.Command) {
	if s.parser.Dialect == codec.Wide || (first.WaitMillis == 0 && first.Keys[0] == 0) {
		l.srv.logLimited(&l.srv.legacyLog, slog.LevelWarn, "this looks like a 0.3 client; set LEGACY_CLIENTS=true, or its acquires "+
			"that are also legal in the standard format lock other keys", "client", s.addr.String())
	}
}

// consumeDigest verifies the client's digest line (§8.2). It returns the line's length, or 0 if the line is
// incomplete or rejected.
func (l *loop) consumeDigest(s *session, b []byte) int {
	h := auth.Handshake{Nonce: [auth.NonceSize]byte(s.nonce[:])}
	n, outcome := l.authenticate(s, func(secrets *auth.Secrets) (int, auth.Verdict) { return h.Step(b, secrets) })
	switch {
	case outcome == auth.Accepted:
		s.parser.Dialect = l.srv.firstDialect()
		l.enter(s, open)
		l.maybeAnnounceLeader(s)
		return n
	case outcome == auth.Denied || speaksTLS(s, b): // TLS bytes may never contain a newline
		l.endSession(s, EndAuthFailed)
	case outcome == auth.TooLong:
		l.endSession(s, EndLineTooLong)
	default:
		return 0
	}
	l.hintTLS(s, b)
	return 0
}

// skipDigest handles the first bytes on a server without a secret, where a client may still send the digest of
// the empty secret (§8.6). It returns that digest's length if b begins with it, and otherwise 0. The session
// enters state open, unless b may still grow into that digest.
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
