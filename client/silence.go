package client

import (
	"slices"

	"ticketing.example/codec"
)

// silenceDetector finds out that a server hangs: its connection is open, and nothing comes over
// it any more (§2.12). It is under the session's lock.
//
// It counts looks, not time. This process may have been stopped, and the server's
// answers lie unread in the socket then: a pause is one look, however long it was, and a
// look that comes late does not count.
type silenceDetector struct {
	checkAt        instant // when to look next; never: no call waits
	silentChecks   int     // since something was read
	lastReadAt     instant // when that was
	pingedAt       instant // when the last ping was sent
	pingBatch      uint64  // the last Write before that ping
	confirmedBatch uint64  // the last Write before a ping that was answered
	polling        bool    // the other servers are being asked (search.go)
	replaced       bool    // one of them leads
}

// start begins to look, unless that has begun.
func (q *silenceDetector) start(now instant) {
	if q.checkAt == never {
		q.checkAt, q.silentChecks = now.add(silenceCheckInterval), 0
	}
}

// checkHung looks whether something has come, when it is time to. When it has not for
// a while, a probe is sent. It reports whether that one was not answered either.
func (s *session) checkHung(now instant) bool {
	q := &s.silence
	switch {
	case q.replaced:
		q.replaced = false
		return true
	case q.checkAt > now:
		return false
	case s.end.kind != endNone, s.active == 0 && (s.tombstones == 0 || !s.usesPings()):
		q.checkAt = never
		return false
	case now.sub(q.checkAt) < stallThreshold:
		q.silentChecks++
	}
	q.checkAt = now.add(silenceCheckInterval)
	if s.usesPings() {
		s.ping(now)
	} else if q.silentChecks >= maxSilentChecks && len(s.probes) == 0 {
		q.silentChecks = maxSilentChecks
		s.hurryProbe(now)
	}
	return q.silentChecks >= 2*maxSilentChecks
}

// hurryProbe makes the probe of a waiting call due, if there is such a call.
func (s *session) hurryProbe(now instant) {
	for _, k := range s.acquires {
		if k.state.Load() == callInFlight && k.probeAt != never {
			k.probeAt, s.nextDue = now, now
			return
		}
	}
}

// usesPings reports whether the session tells a slow server from a lost one by pings.
func (s *session) usesPings() bool {
	level := s.level.Load()
	return level == levelOrdered || level == levelExtended && s.c.cfg.Supervised
}

// ping repeats the hello, whose answer waits for neither disk nor quorum. One is in flight at most.
func (s *session) ping(now instant) {
	if s.silence.pingedAt <= s.silence.lastReadAt {
		s.silence.pingedAt, s.silence.pingBatch = now, s.batch
		s.controlFrames = codec.AppendHello(s.controlFrames, s.c.id, s.name)
	}
}

// isSuspectLocked reports whether a ping has been unanswered for a whole look while calls wait.
func (s *session) isSuspectLocked() bool {
	return s.silence.silentChecks >= 2 && s.usesPings() && s.active > 0 && s.end.kind == endNone
}

func (s *session) isSuspect() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isSuspectLocked()
}

// isReplaceable reports whether s is suspect, or about to hand back its channel.
func (s *session) isReplaceable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isSuspectLocked() || s.end.kind != endNone && !s.lingers
}

// markReplaced makes the server count as hung, because another one leads (§2.13).
func (s *session) markReplaced() {
	s.mu.Lock()
	s.silence.replaced = true
	s.mu.Unlock()
	s.c.scheduleSweep(0)
}

// isUnconfirmed reports whether k is the first attempt of a surviving wait, and not known to have reached the
// server. On a suspect session it is given up, which leaves time for another if a NAT has dropped the connection (§8.4).
// A wait that outlasts a hung server stays, unless the connection was idle before: a stall is more likely then.
func (s *session) isUnconfirmed(k *call) bool {
	return k.flags.survives && !k.isRetry && k.batch > s.silence.confirmedBatch && k.state.Load() == callInFlight && !s.c.cfg.Supervised &&
		(k.deadline.sub(k.since) < outlastsHang || k.since.sub(s.silence.lastReadAt) >= silenceCheckInterval)
}

func (s *session) countUnconfirmed() (n int) {
	for _, k := range s.acquires {
		if s.isUnconfirmed(k) {
			n++
		}
	}
	return n
}

// closeOtherIdleSessions closes the other sessions that have no call in flight. A NAT that has dropped s may
// have dropped them too, and a repeated attempt has no time to find that out (§8.4).
func (c *Client) closeOtherIdleSessions(s *session) {
	c.mu.Lock()
	idle := slices.DeleteFunc(slices.Clone(c.live), func(other *session) bool {
		return other == s || other.load.Load() > 0 || other.level.Load() == levelUnknown
	})
	c.mu.Unlock()
	for _, other := range idle {
		c.deactivate(other, nil)
		other.killIfIdle(errRetired)
	}
}

// maybeReinstate gives calls again to a session that was withdrawn for silence and has answered (§3.4). The server may
// allow no other. A session that has taken its place is withdrawn instead. It reports whether s is in use.
func (c *Client) maybeReinstate(s *session) bool {
	c.mu.Lock()
	if s.silentGeneration == 0 || !c.mayReinstateLocked(s) {
		s.silentGeneration = 0
		c.mu.Unlock()
		return false
	}
	silentAt := s.silentGeneration
	c.reinstateLocked(s)
	retired := c.retireOffTargetLocked()
	successor := slices.IndexFunc(c.live, func(other *session) bool { return other.generation > silentAt && !other.takeoverOnly })
	if successor >= 0 {
		retired = append(retired, c.live[successor])
		c.deactivateLocked(c.live[successor])
	}
	c.mu.Unlock()
	s.wakeWriter()
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
	return true
}

// reinstateLocked makes a withdrawn session a live one, and its server the target.
func (c *Client) reinstateLocked(s *session) {
	c.route.returnTo(s.addr)
	c.endSearchLocked()
	s.retired.Store(false)
	s.epoch, s.silentGeneration = c.route.epoch, 0
	c.live = append(c.live, s)
}

// mayReinstateLocked is false if s has ended, another session has its channel, or another server has answered.
func (c *Client) mayReinstateLocked(s *session) bool {
	select {
	case <-s.stop:
		return false
	default:
	}
	for other := range c.all {
		if other.channel == s.channel && other.generation > s.generation ||
			other.addr != s.addr && !other.retired.Load() && other.level.Load() != levelUnknown {
			return false
		}
	}
	return true
}
