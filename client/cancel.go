package client

import "time"

// cancelLocked notes that the outcome of a sent acquire will reach no caller (§7.3).
// submitCancels follows without the session's lock.
func (s *session) cancelLocked(k *call) {
	if s.level.Load() == levelBasic {
		return
	}
	// It is of use for as long as an unseen grant would block the key.
	limit := max(releaseTimeout, time.Duration(k.leaseSeconds)*time.Second)
	cancel := s.c.newCall(kindCancel, k.id, k.key, s.c.now().add(limit))
	if k.flags.survives {
		k.cancelAck = make(chan struct{})
		cancel.cancelAck, cancel.deadline = k.cancelAck, max(cancel.deadline, k.deadline)
	}
	k.cancelled = true
	s.cancels = append(s.cancels, cancel)
	s.encodeCancels()
}

// encodeCancels puts the cancels behind their acquires, if the session can still send them.
func (s *session) encodeCancels() {
	if s.level.Load() < levelExtended || s.end.kind != endNone {
		return
	}
	for _, k := range s.cancels {
		s.c.cancels.Add(1)
		s.c.pending.Add(1)
		k.state.Store(callInFlight)
		k.batch, k.frameOffset = s.batch+1, len(s.controlFrames)
		s.controlFrames = s.encodeRelease(k, s.c.now(), s.controlFrames)
		s.nextDue = min(s.nextDue, k.overdueAt)
		s.active++
	}
	s.cancels = nil
}

// submitCancels has the cancels sent: by this session, or by another if this one has ended.
func (s *session) submitCancels() {
	var cancels []*call
	s.mu.Lock()
	if s.end.kind != endNone {
		cancels, s.cancels = s.cancels, nil
	}
	encoded, next := len(s.controlFrames) > 0, s.nextDue
	s.mu.Unlock()
	if encoded {
		s.wakeWriter()
	}
	s.c.scheduleSweep(next)
	for _, k := range cancels {
		if s.c.cancels.Add(1) > maxCancels || !s.c.submit(k) { // the lease frees the key
			s.c.cancels.Add(-1)
			s.c.free(k)
		}
	}
}

// noteLease records that a ticket may be held until end.
func (c *Client) noteLease(end instant) {
	for old := c.heldUntil.Load(); old < int64(end) && !c.heldUntil.CompareAndSwap(old, int64(end)); {
		old = c.heldUntil.Load()
	}
}

// maybeReconnectLocked has the client reconnect although no caller needs it, so that operators see
// a live holder as connected (§7.6). It cancels owner 0, which no attempt has, on a key that
// no caller can have: after a crash, a server of 0.2.0 takes a hold for one of owner 0.
func (s *session) maybeReconnectLocked() {
	until := instant(s.c.heldUntil.Load())
	if s.responsive && !s.closing && s.level.Load() >= levelExtended && s.c.now() < until {
		s.cancels = append(s.cancels, s.c.newCall(kindCancel, 0, "hello\r", until))
	}
}
