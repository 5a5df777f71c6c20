package loop

import (
	"context"
	"log/slog"
	"time"

	"ticketing.example/codec"
)

// EndReason says why a session ended. It labels ticketing_connections_closed_total.
type EndReason uint8

// All ways in which a session can end; endings has the rest about each.
const (
	EndClient           EndReason = iota // the client closed, between frames
	EndReset                             // the connection broke: RST, keep-alive, an error of a write
	EndBadOp                             // §1.4
	EndNoExtensions                      // a client asked to extend a lease, or whether it can; MAX_HOLD is 0 (§4.6)
	EndBadRequest                        // §1.6
	EndBadLease                          // §2
	EndBadKey                            // §2
	EndLineTooLong                       // §1.5, §8.4
	EndAuthFailed                        // §8.3
	EndNotActive                         // the server shuts down (§6.5)
	EndHandshakeTimeout                  // no handshake within 10 s (§8.5)
	EndSlowReader                        // the client does not read its replies (§7)
	EndPlaintext                         // the client does not speak TLS on a TLS port
	EndTLS                               // the TLS handshake failed, or a record was wrong
	EndPanic                             // a defect of this program
	EndMoved                             // another node leads (§9)
	EndNoLeader                          // no node is known to lead (§9)
	EndLeadershipLost                    // requests may have been executed by a leader that lost the lead (§9)
	EndOperator                          // an operator ended it
	EndReasons                           // how many there are
)

// Last frames that are none of an op's. The other last frames are E, M and L.
const (
	noFrame  codec.Op = 0 // the connection is closed at once
	tlsAlert codec.Op = 1 // crypto/tls has sent an alert
)

// unlogged is the level of ends that logEnd does not log: clients that leave, and ends
// that another line reports.
const unlogged slog.Level = -128

// endings are all ways in which a session can end.
var endings = [EndReasons]struct {
	label  string       // in metrics
	last   codec.Op     // the last frame that the client gets
	reason codec.Reason // of an E
	level  slog.Level   // of the line in the log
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

// endFor is the end of a session whose client sent an illegal frame.
func endFor(r codec.Reason) EndReason {
	for end := range EndReasons {
		if endings[end].last == codec.OpError && endings[end].reason == r {
			return end
		}
	}
	return EndBadRequest
}

// endSession begins the end of s. With a last frame the client gets the answers
// that are due first; without one the connection is closed at once. Only the
// first reason counts.
func (l *loop) endSession(s *session, why EndReason) {
	if s.state < ending {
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

// logEnd writes why the server ends s, never what the client sent.
func (l *loop) logEnd(s *session) {
	level := endings[s.endReason].level
	if level == unlogged || !l.srv.log.Enabled(context.Background(), level) {
		return
	}
	if times, ok := l.srv.endLog[s.endReason].allow(l.now); ok {
		l.srv.log.Log(context.Background(), level, "connection closed by the server", "reason", s.endReason.String(), "client", s.addr.String(),
			"served", time.Duration(l.now.Sub(s.accepted)).Round(time.Millisecond), "times", times)
	}
}
