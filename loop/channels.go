package loop

import (
	"slices"
	"sync"
	"time"

	"ticketing.example/codec"
	"ticketing.example/shard"
)

// Two TCP connections have no order between them. A request that a client gave up on one connection could
// therefore execute after a request on its replacement: a delayed acquire after its own cancel, for example.
// Channels prevent that (docs/reference/protocol-extensions.md, E8).
//
// A channel is a series of connections of one client. Each connection names the channel and an increasing
// generation in its second hello, the handshake frame that asks for level (version) 2 of the protocol extensions.
// Before the server answers that hello or serves any later frame, it closes the channel's earlier connections. A
// connection whose successor has already arrived is closed itself.
//
// The invariant: when a connection is served, every request that was dispatched for its predecessors has been
// executed, or is in the mailbox (the FIFO inbox) of its shard's loop. So an old request executes before all new
// ones, or never.
//
// Closing a predecessor is not enough for that: its last requests may still be in its loop's outboxes, the buffers
// of messages for other loops. A thread moves those to the mailboxes after each task (a function queued with
// loop.do). So closePredecessors closes in one task, and continues only in a second task on the same loop.

type channelID struct {
	client string // the client id
	number uint32
}

// channelEntry is a session's membership in its channel. Only sessions at level 2 have one.
type channelEntry struct {
	channel    channelID
	session    shard.Session
	generation uint32

	// Only the session's loop accesses these fields.
	served bool // the predecessors are closed, and the second hello is answered
	transitEstimator
}

// channels lists the sessions of each channel, oldest first; nearly always there is one. It is safe for
// concurrent use. On the request path, only a connection's second hello takes the mutex.
type channels struct {
	mu      sync.Mutex
	entries map[channelID][]*channelEntry
}

// join adds entry to its channel and returns its predecessors. It fails if the channel has a later generation.
func (c *channels) join(entry *channelEntry) (predecessors []*channelEntry, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.entries[entry.channel]
	if len(all) > 0 && all[len(all)-1].generation > entry.generation {
		return nil, false
	}
	if c.entries == nil {
		c.entries = map[channelID][]*channelEntry{}
	}
	c.entries[entry.channel] = append(all, entry)
	return slices.Clone(all), true
}

func (c *channels) leave(entry *channelEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	rest := slices.DeleteFunc(c.entries[entry.channel], func(other *channelEntry) bool { return other == entry })
	if len(rest) > 0 {
		c.entries[entry.channel] = rest
	} else {
		delete(c.entries, entry.channel)
	}
}

// handleHello2 answers the second hello. It returns mustWait if predecessors must be closed first; the hello is
// then parsed and handled again.
func (l *loop) handleHello2(s *session, m *message) disposition {
	if s.channelEntry == nil {
		number, generation, _ := codec.ParseHello2(m.Keys)
		s.channelEntry = &channelEntry{channel: channelID{s.client.ID(), number}, session: s.id, generation: generation}
		predecessors, ok := l.srv.channels.join(s.channelEntry)
		if !ok {
			l.endSession(s, EndReset)
			return handled
		}
		if len(predecessors) > 0 {
			s.inputWait = untilReplaced
			l.closePredecessors(predecessors, s)
			return mustWait
		}
	}
	if s.channelEntry.served { // the hello was sent twice
		l.endSession(s, EndBadRequest)
		return handled
	}
	s.channelEntry.served = true
	// m becomes the answer, which carries MAX_HOLD in seconds and the user's name.
	m.ID = uint64(l.srv.cfg.MaxHold / time.Second)
	m.Keys = nil
	if s.user != nil {
		m.Keys = []byte(s.user.Name)
	}
	return l.answerNow(s, m, codec.StatusWelcome2)
}

// closePredecessors closes each predecessor of s on its own loop, and then resumes the input of s, which
// belongs to l. Any loop may call it.
func (l *loop) closePredecessors(predecessors []*channelEntry, s *session) {
	if len(predecessors) == 0 {
		l.do(func() {
			if s.state == open {
				l.endInputWait(s)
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
