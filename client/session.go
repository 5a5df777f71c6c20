package client

import (
	"cmp"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// session is one connection with its reader and its writer. It begins when the
// connection is ready for requests, and is over when both goroutines are and
// everything unanswered has been handed back.
type session struct {
	c      *Client
	conn   net.Conn     // what frames are written to: raw, or TLS over it
	raw    *countedConn // the transport
	addr   string
	epoch  int         // of the route, when it was opened
	secret auth.Secret // that it has proved; nil: none

	channel, generation uint32 // E8

	takeoverOnly bool // under Client.mu: it was opened to take over a channel, and takes no call

	silentGeneration uint32 // under Client.mu: the last generation when it was withdrawn for silence; 0: it cannot come back

	wake chan struct{} // capacity 1: there are calls to take
	stop chan struct{} // closed when the session ends
	gone chan struct{} // closed when its calls are handed back and its channel is free

	idle    bool         // under Client.mu: the writer waits to be woken
	woken   bool         // under Client.mu: it was woken and has not come yet
	retired atomic.Bool  // set under Client.mu: takes no more calls, ends when no caller waits on it
	load    atomic.Int32 // about live, for those without the lock

	input  input
	direct directIO

	level        atomic.Int32 // set under mu
	helloWatched bool         // under Client.mu: helloTimeout runs

	mu          sync.Mutex
	acquires    map[uint64]*call  // unanswered, by owner
	releases    map[uint64]*call  // unanswered, by token; several of one token are chained; extensions too, and cancellations by owner
	probes      map[string]*probe // by key; to be sent, or unanswered
	toProbe     []string          // keys whose probe is to be sent
	active      int               // unanswered calls whose caller waits, and releases
	abandoned   int               // entries of acquires that are callAbandoned
	nextDue     instant           // no live call is overdue before it
	silence     silenceDetector
	responsive  bool        // it has answered a request
	batch       uint64      // number of the last Write
	failedBatch uint64      // the Write that failed; 0: none
	unsentFrom  int         // of that Write, frames that begin here or later are certainly unsent
	writeErr    error       // of that Write
	end         closeReason // why it ends; kind endNone while it lives
	lingers     bool        // it was left, and is read until the server closes
	awaited     bool        // Close waits for its end: a grant may come that is to be released
	closing     bool        // Close was called: no more acquires are sent

	name          string        // of the last hello; empty: none was sent
	maxHold       time.Duration // as H says
	helloAnswered bool          // the first hello was answered with H
	user          string        // as the second H says
	negotiatedAt  instant       // when the level became known
	cancels       []*call       // they wait for the level, or for the end of the session
	controlFrames []byte        // cancels and pings, for the front of the next Write
	tombstones    int           // entries of releases that are callAbandoned
}

// endKind decides what becomes of a session's unanswered calls.
type endKind uint8

const (
	endNone       endKind = iota
	endBroken             // the connection broke: acquires are indeterminate
	endProtocol           // the server's bytes make no sense, or E about our frames: indeterminate
	endMoved              // M: certainly not executed, the leader is at addr
	endUnexecuted         // E no_leader or not_active: certainly not executed
	endAuthFailed         // secret or TLS do not match: certainly not executed
	endNotNeeded          // no caller waits: abandoned or retired
	endClosed             // Client.Close
)

type closeReason struct {
	kind endKind
	err  error
	addr string // of endMoved
}

func newSession(c *Client, addr string, raw *countedConn, conn net.Conn) *session {
	s := &session{
		c: c, addr: addr, raw: raw, conn: conn,
		wake:     make(chan struct{}, 1),
		stop:     make(chan struct{}),
		gone:     make(chan struct{}),
		acquires: make(map[uint64]*call),
		releases: make(map[uint64]*call),
		probes:   make(map[string]*probe),
		nextDue:  never,
		silence:  silenceDetector{checkAt: never},
	}
	s.direct.returned = make(chan struct{}, 1)
	return s
}

// run is the session's life, on its reader's goroutine.
func (s *session) run() {
	var writer sync.WaitGroup
	writer.Go(func() {
		s.write()
		s.direct.writing.Lock() // a caller's Write has returned, and no other one begins
		s.closeWrite()
	})
	s.c.maxHoldStale.Store(true)
	s.kill(s.read())
	s.c.maxHoldStale.Store(true)
	writer.Wait() // how far its last Write came decides what was sent
	requeue, completed, stale := s.finish()
	s.c.addStaleConn(stale)
	if s.wasRefused() {
		s.c.handleRefusal(s)
	}
	s.submitCancels() // in front of the attempts that the callers make next
	s.c.deliverAll(completed)
	s.c.sessionEnded(s, requeue)
	close(s.gone)
	if s.awaited {
		s.c.endPending()
	}
}

// kill ends the session at once; the first reason counts. It does not wait, and
// is called without the session's lock.
//
// It closes the transport, not the TLS connection: that one's Close may wait for
// a blocked Write. The server sees the end of the stream.
func (s *session) kill(end closeReason) {
	s.mu.Lock()
	s.endLocked(end)
	s.mu.Unlock()
	s.raw.Close()
}

// endLocked makes end the reason why the session ends, and reports whether it
// is the first. From here on no frame is encoded, so that a decision to end a
// session on which no caller waits holds. leave or kill follows without the
// lock.
func (s *session) endLocked(end closeReason) bool {
	if s.end.kind != endNone {
		return false
	}
	s.end = end
	if end.kind == endNotNeeded {
		// At level 2, the next connection settles what is unanswered here (channels.go).
		s.lingers = s.level.Load() != levelOrdered && (s.abandoned > 0 || s.mayShorten())
		if s.abandoned > 0 {
			s.delayCloseLocked()
		}
	}
	close(s.stop)
	return true
}

func (s *session) delayCloseLocked() {
	if !s.awaited {
		s.awaited = true
		s.c.pending.Add(1)
	}
}

// closeOrLinger ends a session on which no caller waits, after endLocked. If
// attempts were abandoned on it, a grant may be on its way: then the writer
// closes its side only, by which the server drops what is still queued, and the
// reader goes on until the server closes.
func (s *session) closeOrLinger() {
	if !s.lingers {
		s.raw.Close()
		return
	}
	s.readUntil(time.Now().Add(s.lingerTime()))
	s.c.deactivate(s, nil)
	s.submitCancels()
}

// lingerTime is how long a session that was left is still read: until the last wait
// of its abandoned attempts is over at the server, and minLinger at least.
func (s *session) lingerTime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, most := s.c.now(), minLinger
	for _, k := range s.acquires {
		most = max(most, k.overdueAt.sub(now))
	}
	return most
}

// closeWrite closes the sending side of a session that was left.
func (s *session) closeWrite() {
	s.mu.Lock()
	lingers := s.lingers
	s.mu.Unlock()
	if !lingers {
		return
	}
	conn := s.conn
	if s.conn == s.raw {
		conn = s.raw.Conn
	}
	half, ok := conn.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		s.raw.Close()
	}
}

// wakeWriter has the writer look for calls and probes.
func (s *session) wakeWriter() {
	select {
	case s.wake <- struct{}{}:
	default: // it will look anyway
	}
}

// finish empties the session's tables. It returns the calls that may be sent
// again, in the order they were made, those that are settled, and the connection itself if
// it has to be fenced.
func (s *session) finish() (requeue, completed []*call, u *staleConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unexecuted := s.end.kind == endMoved || s.end.kind == endUnexecuted || s.end.kind == endAuthFailed
	level, doubts := s.level.Load(), false
	var seqs []*extensionSeq
	for _, k := range s.acquires {
		switch {
		case k.state.Load() == callAbandoned:
			if !k.cancelled && level == levelOrdered { // its cancel went another way, and may have overtaken it
				s.cancelLocked(k)
			}
			doubts = true
			s.c.free(k)
		case unexecuted || s.unsent(k):
			k.isRetry = k.isRetry || level != levelUnknown
			s.markQueued(k)
			requeue = append(requeue, k)
		default:
			doubts = true
			s.cancelLocked(k)
			k.complete(outcomeIndeterminate, s.end.err)
			completed = append(completed, k)
		}
	}
	for _, first := range s.releases {
		for k := first; k != nil; {
			next := k.next
			k.next = nil
			if k.seq != nil {
				seqs = append(seqs, s.c.seqs.ref(k.seq))
			}
			if k.state.Load() == callAbandoned {
				s.freeTombstone(k)
			} else if s.end.kind == endClosed || s.end.kind == endProtocol && k.kind == kindExtend { // the server may have no K any more
				k.complete(outcomeIndeterminate, s.end.err)
				completed = append(completed, k)
			} else {
				k.resent = k.resent || !unexecuted && !s.unsent(k)
				s.markQueued(k)
				requeue = append(requeue, k)
			}
			k = next
		}
	}
	s.maybeReconnectLocked()
	clear(s.acquires)
	clear(s.releases)
	clear(s.probes)
	s.active, s.abandoned, s.nextDue = 0, 0, never
	s.load.Store(0)
	slices.SortStableFunc(requeue, func(a, b *call) int { return cmp.Compare(a.id, b.id) })
	if (doubts || len(seqs) > 0) && !unexecuted && (level == levelOrdered || level == levelUnknown && !s.lingers) {
		return requeue, completed, &staleConn{channel: s.channel, generation: s.generation, seqs: seqs}
	}
	for _, t := range seqs {
		s.c.seqs.unref(t)
	}
	return requeue, completed, nil
}

// unsent reports whether not one byte of a flying call's frame can have left:
// the Write that carried it failed in front of it.
func (s *session) unsent(k *call) bool {
	return k.batch == s.failedBatch && k.frameOffset >= s.unsentFrom
}

// markQueued makes a flying call a queued one again.
func (s *session) markQueued(k *call) {
	k.session.Store(nil)
	k.state.Store(callQueued)
}

// addRelease puts k in the table behind others of its token.
func (s *session) addRelease(k *call) {
	first := s.releases[k.id]
	if first == nil {
		s.releases[k.id] = k
		return
	}
	for first.next != nil {
		first = first.next
	}
	first.next = k
}

// takeRelease removes the first request that the reply can answer. N answers releases and
// extensions, in their order.
func (s *session) takeRelease(reply *codec.Reply2) *call {
	token, op := reply.Token, reply.Op
	if op == codec.OpCancelled || op == codec.OpInspected {
		token = reply.Owner
	} else if op == codec.OpRefused {
		op = reply.Request // a request has the letter of its success
	}
	var before *call
	for k := s.releases[token]; k != nil; before, k = k, k.next {
		if !k.kind.answeredBy(op) || op != codec.OpInspected && k.key != string(reply.Text) {
			continue
		}
		switch {
		case before != nil:
			before.next = k.next
		case k.next != nil:
			s.releases[token] = k.next
		default:
			delete(s.releases, token)
		}
		k.next = nil
		return k
	}
	return nil
}
