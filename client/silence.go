package client

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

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
	scouting bool    // the other servers are being asked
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
	c.route.returnTo(s.addr)
	retired := c.retireLocked()
	successor := slices.IndexFunc(c.live, func(other *session) bool { return other.generation > s.silentAt && !other.onlyFences })
	if successor >= 0 {
		retired = append(retired, c.live[successor])
		c.withdrawLocked(c.live[successor])
	}
	s.retired.Store(false)
	s.turn, s.silentAt = c.route.turn, 0
	c.live = append(c.live, s)
	c.mu.Unlock()
	s.wakeWriter()
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
	return true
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

// maybeScout asks the other servers whether they lead, for as long as this one is silent. A
// leader whose host has vanished is then left as soon as it has a successor (§2.13).
func (s *session) maybeScout() {
	s.mu.Lock()
	begin := len(s.c.cfg.Addrs) > 1 && !s.silence.scouting && s.suspectLocked()
	s.silence.scouting = s.silence.scouting || begin
	s.mu.Unlock()
	if !begin {
		return
	}
	s.c.spawn(func() {
		var scouts sync.WaitGroup
		for _, addr := range s.c.cfg.Addrs {
			if addr != s.addr {
				scouts.Go(func() { s.scout(addr) })
			}
		}
		scouts.Wait()
		s.mu.Lock()
		s.silence.scouting = false
		s.mu.Unlock()
	})
}

func (s *session) scout(addr string) {
	for {
		leads := s.c.leads(addr)
		s.mu.Lock()
		suspect := s.suspectLocked()
		s.mu.Unlock()
		if suspect && leads {
			s.c.follow(s, addr)
			s.mu.Lock()
			s.silence.replaced = true
			s.mu.Unlock()
			s.c.watch(0)
		}
		if leads || !suspect || !pause(s.c.ctx, scoutInterval) {
			return
		}
	}
}

// leads reports whether the server at addr answers a hello itself, which a follower does not.
func (c *Client) leads(addr string) bool {
	s, err := c.open(c.ctx, addr)
	if err != nil {
		return false
	}
	defer s.raw.Close()
	defer context.AfterFunc(c.ctx, func() { s.raw.Close() })()
	_ = s.conn.SetDeadline(time.Now().Add(helloLimit)) // a connection without deadlines is broken, and its Read ends too
	var op [1]byte
	if _, err = s.conn.Write(s.appendHello(nil, "")); err == nil {
		_, err = io.ReadFull(s.conn, op[:])
	}
	if err == nil && codec.Op(op[0]) == codec.OpError {
		rest, _ := io.ReadAll(io.LimitReader(s.conn, codec.MaxFrame))
		var reply codec.Reply
		if n, _ := codec.ParseReply(append(op[:], rest...), &reply); n > 0 {
			s.errorReply(string(reply.Text)) // after a rejection, the next scout tries another secret
		}
	}
	return err == nil && codec.Op(op[0]) == codec.OpWelcome
}
