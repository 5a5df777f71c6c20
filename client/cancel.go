package client

import "time"

// cancelLocked notes that the outcome of a sent acquire will reach no caller (§7.3).
// submitCancels follows without the session's lock.
func (s *session) cancelLocked(k *call) {
	if s.level.Load() == levelBasic {
		return
	}
	// It is of use for as long as an unseen grant would block the key.
	limit := max(releaseLimit, time.Duration(k.lease)*time.Second)
	cancel := s.c.newCall(kindCancel, k.id, k.key, s.c.now().add(limit))
	cancel.needsExtensions = true
	s.cancels = append(s.cancels, cancel)
}

func (s *session) submitCancels() {
	s.mu.Lock()
	cancels := s.cancels
	s.cancels = nil
	s.mu.Unlock()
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

// maybeReturnLocked has the client reconnect although no caller needs it, so that operators see
// a live holder as connected (§7.6). It cancels owner 0, which no attempt has.
func (s *session) maybeReturnLocked() {
	until := instant(s.c.heldUntil.Load())
	if s.proven && !s.closing && s.level.Load() == levelExtended && s.c.now() < until {
		k := s.c.newCall(kindCancel, 0, "hello", until)
		k.needsExtensions = true
		s.cancels = append(s.cancels, k)
	}
}
