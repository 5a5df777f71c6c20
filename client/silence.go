package client

import (
	"slices"

	"ticketing.example/codec"
)

// silence finds out that a server hangs: its connection is open, and nothing comes over
// it any more (§2.12). It is under the session's lock.
//
// It counts looks, not time. This process may have been stopped, and the server's
// answers lie unread in the socket then: a pause is one look, however long it was, and a
// look that comes late does not count.
type silence struct {
	lookAt   instant // when to look next; never: no call waits
	looks    int     // since something was read
	heard    instant // when that was
	pinged   instant // when the last ping was sent
	asked    uint64  // the last Write before that ping
	reached  uint64  // the last Write before a ping that was answered
	polling  bool    // the other servers are being asked (search.go)
	replaced bool    // one of them leads
}

// watch begins to look, unless that has begun.
func (q *silence) watch(now instant) {
	if q.lookAt == never {
		q.lookAt, q.looks = now.add(lookInterval), 0
	}
}

// hangs looks whether something has come, when it is time to. When it has not for
// a while, a probe is sent. It reports whether that one was not answered either.
func (s *session) hangs(now instant) bool {
	q := &s.silence
	switch {
	case q.replaced:
		q.replaced = false
		return true
	case q.lookAt > now:
		return false
	case s.end.kind != endNone, s.live == 0 && (s.strays == 0 || !s.pings()):
		q.lookAt = never
		return false
	case now.sub(q.lookAt) < stallLimit:
		q.looks++
	}
	q.lookAt = now.add(lookInterval)
	if s.pings() {
		s.ping(now)
	} else if q.looks >= silentLooks && len(s.probes) == 0 {
		q.looks = silentLooks
		s.hurryProbe(now)
	}
	return q.looks >= 2*silentLooks
}

// hurryProbe makes the probe of a waiting call due, if there is such a call.
func (s *session) hurryProbe(now instant) {
	for _, k := range s.acquires {
		if k.state.Load() == callFlying && k.probeAt != never {
			k.probeAt, s.next = now, now
			return
		}
	}
}

// pings reports whether the session tells a slow server from a lost one by pings.
func (s *session) pings() bool {
	level := s.level.Load()
	return level == levelOrdered || level == levelExtended && s.c.cfg.Supervised
}

// ping repeats the hello, whose answer waits for neither disk nor quorum. One is in flight at most.
func (s *session) ping(now instant) {
	if s.silence.pinged <= s.silence.heard {
		s.silence.pinged, s.silence.asked = now, s.batch
		s.ownFrames = codec.AppendHello(s.ownFrames, s.c.id, s.name)
	}
}

// suspectLocked reports whether a ping has been unanswered for a whole look while calls wait.
func (s *session) suspectLocked() bool {
	return s.silence.looks >= 2 && s.pings() && s.live > 0 && s.end.kind == endNone
}

func (s *session) isSuspect() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.suspectLocked()
}

// isReplaceable reports whether s is suspect, or about to hand back its channel.
func (s *session) isReplaceable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.suspectLocked() || s.end.kind != endNone && !s.lingers
}

// markReplaced makes the server count as hung, because another one leads (§2.13).
func (s *session) markReplaced() {
	s.mu.Lock()
	s.silence.replaced = true
	s.mu.Unlock()
	s.c.watch(0)
}

// isUnreached reports whether k is the first attempt of a surviving wait, and not known to have reached the
// server. On a suspect session it is given up, which leaves time for another if a NAT has dropped the connection (§8.4).
// A wait that outlasts a hung server stays, unless the connection was idle before: a stall is more likely then.
func (s *session) isUnreached(k *call) bool {
	return k.manner.survives && !k.returned && k.batch > s.silence.reached && k.state.Load() == callFlying && !s.c.cfg.Supervised &&
		(k.deadline.sub(k.since) < outlastsHang || k.since.sub(s.silence.heard) >= lookInterval)
}

func (s *session) countUnreached() (n int) {
	for _, k := range s.acquires {
		if s.isUnreached(k) {
			n++
		}
	}
	return n
}

// closeIdleBeside closes the other sessions that have no call in flight. A NAT that has dropped s may
// have dropped them too, and a repeated attempt has no time to find that out (§8.4).
func (c *Client) closeIdleBeside(s *session) {
	c.mu.Lock()
	idle := slices.DeleteFunc(slices.Clone(c.live), func(other *session) bool {
		return other == s || other.load.Load() > 0 || other.level.Load() == levelUnknown
	})
	c.mu.Unlock()
	for _, other := range idle {
		c.withdraw(other, nil)
		other.killIfIdle(errRetired)
	}
}

// readmit gives calls again to a session that was withdrawn for silence and has answered (§3.4). The server may
// allow no other. A session that has taken its place is withdrawn instead. It reports whether s is in use.
func (c *Client) readmit(s *session) bool {
	c.mu.Lock()
	if s.silentAt == 0 || !c.mayReturnLocked(s) {
		s.silentAt = 0
		c.mu.Unlock()
		return false
	}
	silentAt := s.silentAt
	c.returnToLocked(s)
	retired := c.retireLocked()
	successor := slices.IndexFunc(c.live, func(other *session) bool { return other.generation > silentAt && !other.onlyFences })
	if successor >= 0 {
		retired = append(retired, c.live[successor])
		c.withdrawLocked(c.live[successor])
	}
	c.mu.Unlock()
	s.wakeWriter()
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
	return true
}

// returnToLocked makes a withdrawn session a live one, and its server the target.
func (c *Client) returnToLocked(s *session) {
	c.route.returnTo(s.addr)
	c.endSearchLocked()
	s.retired.Store(false)
	s.turn, s.silentAt = c.route.turn, 0
	c.live = append(c.live, s)
}

// mayReturnLocked is false if s has ended, another session has its channel, or another server has answered.
func (c *Client) mayReturnLocked(s *session) bool {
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
