package client

import (
	"context"
	"io"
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
		s.silence.pinged = now
		s.ownFrames = codec.AppendHello(s.ownFrames, s.c.id, s.name)
	}
}

// suspectLocked reports whether a ping has been unanswered for a whole look while calls wait.
func (s *session) suspectLocked() bool {
	return s.silence.looks >= 2 && s.pings() && s.live > 0 && s.end.kind == endNone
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
		if leads || !suspect || !s.c.pause(scoutInterval) {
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
