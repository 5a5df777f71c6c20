package loop

import (
	"slices"
	"sync"
	"time"

	"ticketing.example/codec"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// A channel is a series of connections of one client (E8). A new connection is served only when
// its predecessor is closed and all its requests are in the mailboxes of their shards. A thread
// posts its messages before it runs a task, so one task on the predecessor's loop ensures that.

// channelID names a channel among those of all clients.
type channelID struct {
	client string // its id
	number uint32
}

// channelEntry is the place of a session of level 2 in its channel.
type channelEntry struct {
	channel    channelID
	session    shard.Session
	generation uint32

	// Only the session's loop touches these.
	served     bool          // the predecessors are gone
	refArrival lease.Instant // when the attempt arrived that was the least delayed lately; 0: none has
	refClock   uint32        // the client's clock in that attempt
}

// channels has the sessions of each channel, oldest first; nearly always one. Its methods are
// for any goroutine. Of requests, only a connection's second hello calls one.
type channels struct {
	mu      sync.Mutex
	entries map[channelID][]*channelEntry
}

// join returns the predecessors of t, or false if t itself has a successor.
func (c *channels) join(t *channelEntry) (predecessors []*channelEntry, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.entries[t.channel]
	if len(all) > 0 && all[len(all)-1].generation > t.generation {
		return nil, false
	}
	if c.entries == nil {
		c.entries = map[channelID][]*channelEntry{}
	}
	c.entries[t.channel] = append(all, t)
	return slices.Clone(all), true
}

func (c *channels) leave(t *channelEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if rest := slices.DeleteFunc(c.entries[t.channel], func(other *channelEntry) bool { return other == t }); len(rest) > 0 {
		c.entries[t.channel] = rest
	} else {
		delete(c.entries, t.channel)
	}
}

// handleHello2 answers a request for level 2, or returns false if it has to wait.
func (l *loop) handleHello2(s *session, m *message) bool {
	if s.channelEntry == nil {
		number, generation, _ := codec.ParseHello2(m.Keys)
		s.channelEntry = &channelEntry{channel: channelID{s.client.ID(), number}, session: s.id, generation: generation}
		predecessors, ok := l.srv.channels.join(s.channelEntry)
		if !ok {
			l.endSession(s, EndReset)
			return true
		}
		if len(predecessors) > 0 {
			s.pause = untilReplaced
			l.closePredecessors(predecessors, s)
			return false
		}
	}
	if s.channelEntry.served {
		l.endSession(s, EndBadRequest)
		return true
	}
	s.channelEntry.served = true
	if m.ID, m.Keys = uint64(l.srv.cfg.MaxHold/time.Second), nil; s.user != nil {
		m.Keys = []byte(s.user.Name)
	}
	return l.answerNow(s, m, codec.StatusWelcome2)
}

// closePredecessors closes the predecessors of s, and then goes on with its input. Any loop may call it.
func (l *loop) closePredecessors(predecessors []*channelEntry, s *session) {
	if len(predecessors) == 0 {
		l.do(func() {
			if s.state == open {
				l.endPause(s)
			}
		})
		return
	}
	id := predecessors[0].session
	other := l.srv.loops[id.Loop]
	other.do(func() {
		if former := other.lookup(id); former != nil {
			other.endSession(former, EndReset)
		}
		other.do(func() { l.closePredecessors(predecessors[1:], s) })
	})
}

// clockSampleTTL is how long a reading of a client's clock is used. Clocks drift by less than a millisecond in that time.
const clockSampleTTL = 10 * time.Second

// delayMillis estimates how long an attempt with that reading of the client's clock has been in buffers (E10.3).
func (t *channelEntry) delayMillis(now lease.Instant, sent uint32) uint32 {
	passed := now.Sub(t.refArrival)
	delay := passed.Milliseconds() - int64(int32(sent-t.refClock))
	if t.refArrival == 0 || passed > clockSampleTTL || delay < 0 || delay > clockSampleTTL.Milliseconds() {
		t.refArrival, t.refClock, delay = now, sent, 0
	}
	return uint32(delay)
}
