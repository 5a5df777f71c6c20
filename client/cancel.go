package client

import "time"

// A caller may stop waiting, or a connection may break, after an acquire was sent. The server could then still
// grant the key, and nobody would release it. So the client follows the acquire with a cancel, which makes the
// server remove the waiter or release the grant (§7.3).

// cancelLocked creates the cancel for the acquire k. Call submitCancels after unlocking s.mu.
func (s *session) cancelLocked(k *call) {
	// The cancel is useful for as long as an unseen grant would block the key.
	timeout := max(requestTimeout, time.Duration(k.leaseSeconds)*time.Second)
	cancel := s.c.newCall(kindCancel, k.id, k.key, s.c.now().add(timeout))
	if k.flags.retriesIndeterminate { // the caller retries until k.deadline, and needs the cancel's confirmation
		k.cancelAck = make(chan struct{})
		cancel.cancelAck, cancel.deadline = k.cancelAck, max(cancel.deadline, k.deadline)
	}
	k.cancelled = true
	if s.isClosingLocked() {
		s.cancels = append(s.cancels, cancel)
	} else {
		s.encodeCancel(cancel)
	}
}

// encodeCancel adds a cancel to the session's next Write, so that it follows its acquire on the same connection.
func (s *session) encodeCancel(k *call) {
	s.c.cancels.Add(1)
	s.c.pending.begin()
	k.state.Store(callInFlight)
	k.batch, k.frameOffset = s.batch+1, len(s.controlFrames)
	s.controlFrames = s.encodeResendable(k, s.c.now(), s.controlFrames)
	s.nextDue = min(s.nextDue, k.replyDeadline)
	s.active++
}

// submitCancels wakes the writer for encoded cancels and pings. If the session has closed, it moves the pending
// cancels to the client's queue, for another session.
func (s *session) submitCancels() {
	s.mu.Lock()
	cancels := s.cancels
	s.cancels = nil
	encoded, next := len(s.controlFrames) > 0, s.nextDue
	s.mu.Unlock()
	if encoded {
		s.wakeWriter()
	}
	s.c.ticks.schedule(next)
	for _, k := range cancels {
		s.c.submitCancel(k)
	}
}

func (c *Client) submitCancel(k *call) {
	if c.cancels.Add(1) > maxCancels || !c.submit(k) { // an unseen grant then expires with its lease
		c.cancels.Add(-1)
		c.free(k)
	}
}

// maybeReconnectLocked makes the client reconnect after s closes if a lease may still run, so that operators see
// the holder as connected (§7.6). The client connects only for a request, so this queues a cancel that matches
// nothing. It has owner ID 0, which no attempt has, and a key that no caller can lock.
func (s *session) maybeReconnectLocked() {
	until := instant(s.c.heldUntil.Load())
	if s.responsive && !s.clientClosing && s.c.now() < until {
		s.cancels = append(s.cancels, s.c.newCall(kindCancel, 0, "hello\r", until))
	}
}

// isReconnectCancel reports whether k is the dummy cancel of maybeReconnectLocked.
func (k *call) isReconnectCancel() bool { return k.kind == kindCancel && k.id == 0 }
