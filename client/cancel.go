package client

import "time"

// A caller may stop waiting, or a connection may break, after an acquire was sent. The server could then still
// grant the key, and nobody would release it. So the client follows the acquire with a cancel, which makes the
// server remove the waiter or release the grant (§7.3). Servers without protocol extensions have no cancels.

// cancelLocked creates the cancel for the acquire k. Call submitCancels after unlocking s.mu.
func (s *session) cancelLocked(k *call) {
	if s.level.Load() == level0 {
		return
	}
	// The cancel is useful for as long as an unseen grant would block the key.
	timeout := max(requestTimeout, time.Duration(k.leaseSeconds)*time.Second)
	cancel := s.c.newCall(kindCancel, k.id, k.key, s.c.now().add(timeout))
	if k.flags.retriesIndeterminate { // the caller retries until k.deadline, and needs the cancel's confirmation
		k.cancelAck = make(chan struct{})
		cancel.cancelAck, cancel.deadline = k.cancelAck, max(cancel.deadline, k.deadline)
	}
	k.cancelled = true
	s.cancels = append(s.cancels, cancel)
	s.encodeCancels()
}

// encodeCancels adds the pending cancels to the session's next Write, so that they follow their acquires on the
// same connection. It does nothing if the protocol level is still unknown or the session is closing.
func (s *session) encodeCancels() {
	if s.level.Load() < level1 || s.isClosingLocked() {
		return
	}
	for _, k := range s.cancels {
		s.c.cancels.Add(1)
		s.c.pending.Add(1)
		k.state.Store(callInFlight)
		k.batch, k.frameOffset = s.batch+1, len(s.controlFrames)
		s.controlFrames = s.encodeResendable(k, s.c.now(), s.controlFrames)
		s.nextDue = min(s.nextDue, k.replyDeadline)
		s.active++
	}
	s.cancels = nil
}

// submitCancels wakes the writer for encoded cancels and pings. If the session has closed, it moves the pending
// cancels to the client's queue, for another session.
func (s *session) submitCancels() {
	var cancels []*call
	s.mu.Lock()
	if s.isClosingLocked() {
		cancels, s.cancels = s.cancels, nil
	}
	encoded, next := len(s.controlFrames) > 0, s.nextDue
	s.mu.Unlock()
	if encoded {
		s.wakeWriter()
	}
	s.c.scheduleTick(next)
	for _, k := range cancels {
		if s.c.cancels.Add(1) > maxCancels || !s.c.submit(k) { // an unseen grant then expires with its lease
			s.c.cancels.Add(-1)
			s.c.free(k)
		}
	}
}

// maybeReconnectLocked makes the client reconnect after s closes if a lease may still run, so that operators see
// the holder as connected (§7.6). The client connects only for a request, so this queues a cancel that matches
// nothing. Owner ID 0, which no attempt has, is not enough: after a crash, a server of version 0.2.0 gives that
// ID to restored holds. So the cancel also names a key that no caller can lock.
func (s *session) maybeReconnectLocked() {
	until := instant(s.c.heldUntil.Load())
	if s.responsive && !s.clientClosing && s.level.Load() >= level1 && s.c.now() < until {
		s.cancels = append(s.cancels, s.c.newCall(kindCancel, 0, "hello\r", until))
	}
}

// isReconnectCancel reports whether k is the dummy cancel of maybeReconnectLocked.
func (k *call) isReconnectCancel() bool { return k.id == 0 }
