package loop

import (
	"ticketing.example/codec"
	"ticketing.example/internal/invariants"
	"ticketing.example/internal/socket"
)

// flushSession does the next step for a session that this turn changed: it sends the
// output, goes on with input that had to wait, and takes an end one step further.
func (l *loop) flushSession(s *session) {
	if s.state >= halfClosed {
		l.removeWaiters(s)
	}
	switch {
	case s.state == halfClosed && s.inFlight == 0 && s.doubt == noDoubt: // in doubt: an end with a last frame follows
		l.enter(s, flushing)
	case s.state == ending && s.inFlight == 0 && (!s.dismissed || s.parked == 0):
		l.appendLastFrame(s)
	}
	if !l.delaysOutput(s) {
		l.writeOutput(s)
	}
	switch {
	case s.state == closed:
		l.remove(s)
		return
	case s.state == flushing && s.isFlushed():
		l.afterFlush(s)
	case s.state == open && s.pause == untilRead && !s.isFull():
		l.resume(s)
	}
	l.watch(s)
}

// delaysOutput reports whether the replies of s wait for answers from other loops,
// which come within microseconds, so that all leave in one write. The log of a
// cluster and the disk take longer: nothing waits for them.
func (l *loop) delaysOutput(s *session) bool {
	return s.inFlight > s.awaitingDisk && s.state < flushing && !s.isFull() && s.pause != untilPermit && !l.member.withholds()
}

// isFlushed reports whether the kernel has all that s is to be sent.
func (s *session) isFlushed() bool {
	if s.tls != nil {
		return s.tls.Ended()
	}
	return s.out.frames == nil
}

// appendLastFrame completes the output with the last frame that the end has.
func (l *loop) appendLastFrame(s *session) {
	if invariants.Debug {
		s.checkLastFrame()
	}
	var frame [codec.MaxFrame + 1]byte
	switch {
	case s.parser.FailsPerRequest(): // it has none
	case !l.member.resolveLastFrame(s):
		return
	case endings[s.endReason].last == codec.OpError:
		l.sendNotice(s, codec.AppendError(frame[:0], endings[s.endReason].reason))
	case endings[s.endReason].last == codec.OpMoved:
		l.sendNotice(s, codec.AppendMoved(frame[:0], l.member.leader))
	case endings[s.endReason].last == codec.OpLeader:
		l.sendNotice(s, codec.AppendLeader(frame[:0], l.member.leader))
	}
	l.enter(s, flushing)
}

// afterFlush closes a session whose client has closed too; others may still send.
func (l *loop) afterFlush(s *session) {
	if s.endReason == EndClient {
		l.enter(s, closed)
	} else {
		l.enter(s, lingering)
	}
}

// remove closes the descriptor of s. Grants that the client never got are released,
// so that their keys do not stay locked. No other function closes the descriptor of
// a session, and after it the loop has no way to write to it.
func (l *loop) remove(s *session) {
	if s.fd < 0 {
		return
	}
	l.detach(s)
	socket.Close(s.fd)
	s.fd = -1
	l.deadlines.Cancel(s.out.readerTimer)
	if s.tls != nil {
		s.tls.Free()
	}
	s.pendingInput.Done()
	if s.out.frames != nil {
		s.out.unsentGrants(l.releaseGrant)
		l.freeOutput(&s.out)
	}
	if t := s.channelEntry; t != nil { // as a task, because requests of s may still be in our outboxes
		l.do(func() { l.srv.channels.leave(t) })
	}
	if s.user != nil {
		s.leaveUser()
	}
	l.ended[s.endReason]++
	l.assigned.Add(-1)
	l.srv.connections.end(s, l.srv.wallTime(l.now), l.srv.longestHold())
	l.srv.connectionGone()
}

// interest returns the events that the poller is to report for the socket of s. A socket is readable
// while input waits in it, and for ever after the client's last byte. So while s
// takes no input the poller reports changes only (edge-triggered).
func (s *session) interest() socket.Interest {
	switch {
	case s.state == lingering:
	case s.pause != running || s.state > open:
		return socket.ForChange
	case s.out.blocked:
		return socket.ForBoth
	}
	return socket.ForInput
}

// watch tells the poller the interest of s.
func (l *loop) watch(s *session) {
	next := s.interest()
	if next == s.watched || s.state == closed {
		return
	}
	s.watched = next
	if err := l.thread.Load().poller.Change(s.fd, next); err != nil {
		l.endSession(s, EndReset)
	}
}

// handleDeadline acts on the timer of s. Its meaning follows from the state.
func (l *loop) handleDeadline(s *session) {
	switch s.state {
	case authenticating:
		l.endSession(s, EndHandshakeTimeout)
	case fresh, open:
		if s.surplus {
			l.refuseSurplus(s)
		} else {
			l.endSession(s, EndBadRequest)
		}
	case ending:
		if s.inFlight == 0 { // else an answer could make the last frame untrue (§6.4)
			l.appendLastFrame(s)
		}
		if s.state == ending && l.now >= s.since.Add(closingTimeout) {
			l.enter(s, closed)
		}
	default:
		l.enter(s, closed)
	}
}

// expire ends the waits and leases that are over, and acts on deadlines of sessions.
func (l *loop) expire() {
	l.shard.Advance(l.now)
	for {
		value, ok := l.deadlines.Expire(l.now)
		if !ok {
			return
		}
		switch s := l.slots[value&^readerTimerBit].session; {
		case value&readerTimerBit != 0:
			l.checkReader(s)
		default:
			s.timer = 0
			l.handleDeadline(s)
		}
	}
}
