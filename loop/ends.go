package loop

import (
	"context"
	"log/slog"
	"syscall"
	"time"

	"ticketing.example/codec"
)

// This file says how a session (a client connection) closes. For most reasons the server first sends the
// answers that are due and then a last frame, which tells the client why.

// EndReason says why a session closed. It labels ticketing_connections_closed_total.
type EndReason uint8

// The reasons for which a session closes. The table endings says what each one sends and logs.
const (
	EndClient           EndReason = iota // the client closed, between frames
	EndReset                             // the connection broke or exceeded max_connections, or its client replaced it
	EndBadOp                             // unknown request type (§1.4)
	EndNoExtensions                      // the client tried to extend a lease, or queried MAX_HOLD, while MAX_HOLD is 0 (§4.6)
	EndBadRequest                        // a malformed frame, or EOF or a timeout inside one (§1.6)
	EndBadLease                          // a lease out of range (§2)
	EndBadKey                            // an invalid key (§2), or one that the user may not use (E12.2)
	EndLineTooLong                       // a frame or digest line is too long (§1.5, §8.4)
	EndAuthFailed                        // a wrong or malformed digest (§8.3)
	EndNotActive                         // the server shuts down (§6.5)
	EndHandshakeTimeout                  // no handshake within 10 s (§8.5)
	EndSlowReader                        // the client does not read its replies (§7)
	EndPlaintext                         // the client does not speak TLS on a TLS port
	EndTLS                               // the TLS handshake failed, or a record was wrong
	EndPanic                             // a bug in the server
	EndMoved                             // another node is the leader (§9)
	EndNoLeader                          // no leader is known (§9)
	EndLeadershipLost                    // this node lost leadership, and unanswered requests may have been executed (§9)
	EndOperator                          // an operator closed it, or revoked its access
	EndReasons                           // the number of reasons
)

// Pseudo-ops for a session that closes without a last frame. The real last frames are E (error), M (moved:
// nothing unanswered was executed) and L (the leader's address: unanswered requests may have been executed).
const (
	noFrame  codec.Op = 0 // the connection is closed at once
	tlsAlert codec.Op = 1 // crypto/tls has sent an alert
)

// unlogged is the level of the reasons that logEnd skips: normal disconnects, and those logged elsewhere.
const unlogged slog.Level = -128

// endings says how a session closes for each reason.
var endings = [EndReasons]struct {
	label  string       // the metric label
	last   codec.Op     // the last frame that the client gets
	reason codec.Reason // the reason in an E frame
	level  slog.Level   // the log level
	undone bool         // the last frame says that nothing unanswered was executed
}{
	EndClient:           {"client", noFrame, 0, unlogged, false},
	EndReset:            {"reset", noFrame, 0, unlogged, false},
	EndBadOp:            {"bad_op", codec.OpError, codec.ReasonBadOp, slog.LevelInfo, false},
	EndNoExtensions:     {"no_extensions", codec.OpError, codec.ReasonBadOp, unlogged, false},
	EndBadRequest:       {"bad_request", codec.OpError, codec.ReasonBadRequest, slog.LevelInfo, false},
	EndBadLease:         {"bad_lease", codec.OpError, codec.ReasonBadLease, slog.LevelInfo, false},
	EndBadKey:           {"bad_key", codec.OpError, codec.ReasonBadKey, slog.LevelInfo, false},
	EndLineTooLong:      {"line_too_long", codec.OpError, codec.ReasonLineTooLong, slog.LevelInfo, false},
	EndAuthFailed:       {"auth_failed", codec.OpError, codec.ReasonAuthFailed, slog.LevelWarn, false},
	EndNotActive:        {"not_active", codec.OpError, codec.ReasonNotActive, unlogged, true},
	EndHandshakeTimeout: {"handshake_timeout", noFrame, 0, slog.LevelWarn, false},
	EndSlowReader:       {"slow_reader", noFrame, 0, slog.LevelWarn, false},
	EndPlaintext:        {"plaintext", tlsAlert, 0, unlogged, false},
	EndTLS:              {"tls", tlsAlert, 0, unlogged, false},
	EndPanic:            {"panic", noFrame, 0, unlogged, false},
	EndMoved:            {"moved", codec.OpMoved, 0, unlogged, true},
	EndNoLeader:         {"no_leader", codec.OpError, codec.ReasonNoLeader, unlogged, true},
	EndLeadershipLost:   {"leadership_lost", codec.OpLeader, 0, unlogged, false},
	EndOperator:         {"operator", noFrame, 0, slog.LevelWarn, false},
}

// String returns the label of the reason in metrics.
func (r EndReason) String() string { return endings[r].label }

// endFor returns the EndReason for a frame that the parser rejected with r. The first match wins, so bad_op
// gives EndBadOp, not EndNoExtensions.
func endFor(r codec.Reason) EndReason {
	for end := range EndReasons {
		if endings[end].last == codec.OpError && endings[end].reason == r {
			return end
		}
	}
	return EndBadRequest
}

// endSession starts to close s. If the reason has a last frame, the client first gets the answers that are
// due; otherwise the connection closes at once. A later call does not change the recorded reason.
func (l *loop) endSession(s *session, why EndReason) {
	if s.state < ending { // s is not closing yet
		s.endReason = why
		l.logEnd(s)
	}
	switch last := endings[why].last; {
	case s.state == closed:
	case last == noFrame:
		l.enter(s, closed)
	case last == tlsAlert:
		l.enter(s, flushing)
	case s.state < ending:
		l.enter(s, ending)
	}
}

// endBroken closes s, whose socket has reported an error. Only a reset comes from the client: after a timeout, it
// may still work behind a partition.
func (l *loop) endBroken(s *session, errno syscall.Errno) {
	if errno == syscall.ECONNRESET || errno == syscall.EPIPE {
		s.noteHangUp()
	}
	l.endSession(s, EndReset)
}

// noteHangUp records that the client's side of s has closed, unless that only follows the server's closing.
func (s *session) noteHangUp() {
	if s.state < ending {
		s.hungUp = true
	}
}

// logEnd logs why the server closes s. It never logs what the client sent.
func (l *loop) logEnd(s *session) {
	level := endings[s.endReason].level
	if level == unlogged || !l.srv.log.Enabled(context.Background(), level) {
		return
	}
	if times, ok := l.srv.endLog[s.endReason].AllowAt(int64(l.now), logInterval); ok {
		l.srv.log.Log(context.Background(), level, "connection closed by the server", "reason", s.endReason.String(), "client", s.addr.String(),
			"served", time.Duration(l.now.Sub(s.accepted)).Round(time.Millisecond), "times", times)
	}
}
