package loop

import (
	"net/netip"

	"github.com/panjf2000/gnet/v2/pkg/buffer/elastic"

	"ticketing.example/auth"
	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/internal/access"
	"ticketing.example/internal/invariants"
	"ticketing.example/internal/quota"
	"ticketing.example/internal/socket"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// state is where a session is in its life. Only enter changes it.
type state uint8

const (
	// authenticating: the client must prove that it knows the secret (§8). Left by
	// the right digest, closed 10 s after the accept.
	authenticating state = iota
	// fresh: there is no secret, and the client has sent nothing. It is served, but
	// may send the digest of the empty secret first (§8.6). Left with the first bytes.
	fresh
	// open: requests are served. Left by the client's last byte or by an end
	// (ends.go).
	open
	// halfClosed: the client has sent its last byte and gets the answers that are
	// due (§1.8). Left when all are there, closed after 10 s.
	halfClosed
	// ending: no request is taken any more. The last frame follows the answers that
	// are due (§6). Left when it is appended, closed after 10 s.
	ending
	// flushing: the output is complete. Left when the kernel has taken it.
	flushing
	// lingering: the sending side is shut. Input is discarded for 1 s or 64 KiB, so
	// that no RST overtakes the last frame (§6.2).
	lingering
	// closed: nothing is read or written any more. The session is removed at the end
	// of the turn.
	closed
)

// session is one connection of a client. It belongs to one loop, and only the
// thread of that loop touches it after admit.
type session struct {
	id           shard.Session // slot on its loop, and generation of the slot
	fd           int           // -1 once it is closed
	number       uint32        // for operators (connections.go)
	holderNumber uint32        // the number that its holds and waits get: its own, or that of an HTTP user
	addr         netip.AddrPort
	client       replica.Client // of its last hello
	channelEntry *channelEntry  // nil below level 2

	user     *access.User   // nil: it may use all keys
	prefix   *quota.Pattern // of the last key that user was allowed; a reload that takes it away ends the session
	identity *identity      // nil without ACCESS_FILE
	tenant   *tenant        // nil: it has no share of its own
	callers  *callers       // of the HTTP API; nil until it names a user

	state          state
	parser         codec.Wire
	endReason      EndReason // why the session ends; the first reason counts
	pause          pause
	watched        socket.Interest
	doubt          doubt // only in a cluster
	mayHaveWaiters bool  // has asked to wait, and may stand in queues
	dismissed      bool  // its waiters are being answered, because the server shuts down
	trusted        bool  // of this process: it needs no secret
	wasGranted     bool  // was granted a key, and may hold one
	dirty          bool  // on the loop's list of sessions to look at
	backlogged     bool  // in the loop's backlog
	surplus        bool  // beyond max_connections (surplus.go)

	inFlight     int32         // requests that a shard has and that are not answered
	awaitingDisk int32         // of them, those that wait for the disk
	parked       int32         // attempts that have joined a queue and have no outcome
	discarded    int32         // lingering: bytes
	timer        lease.Timer   // of the state, or of a begun frame
	since        lease.Instant // when the state began; flushing: when the end did
	accepted     lease.Instant
	lastReadAt   lease.Instant                               // when it was last read
	nonce        [max(auth.NonceSize, auth.V3NonceSize)]byte // of the greeting

	pendingInput elastic.RingBuffer // input that is not a whole frame, or that has to wait
	out          output
	tls          *tlsConn // nil without TLS
}

// pause says why the input of a session has to wait.
type pause uint8

const (
	running       pause = iota
	untilRead           // until fewer than 256 replies are due. Every other pause ends as this one
	untilPermit         // a budget has no place for the request (budgets.go)
	untilReplaced       // the former connection of its channel is being closed (channels.go)
	untilWritten        // the disk does not know of so long a lease yet (persister.go)
)

// endPause has settle go on with the input of s.
func (l *loop) endPause(s *session) {
	s.pause = untilRead
	l.markDirty(s)
}

// enter moves s into its next state. No other function changes the state.
func (l *loop) enter(s *session, next state) {
	if invariants.Debug {
		s.checkEnter(next)
	}
	if next != flushing || s.state < halfClosed { // an end has its time in all, flushing included
		s.since = l.now
	}
	s.state = next
	l.markDirty(s)
	switch next {
	case closed:
		l.clearDeadline(s)
	case halfClosed, ending, flushing:
		l.setDeadline(s, s.since.Add(closingTimeout))
	case lingering:
		socket.ShutdownWrite(s.fd)
		l.setDeadline(s, l.now.Add(lingerTimeout))
	}
}

// markDirty has s looked at at the end of the turn.
func (l *loop) markDirty(s *session) {
	if !s.dirty {
		s.dirty = true
		l.dirty = append(l.dirty, s)
	}
}

// isOpen reports whether requests are served.
func (s *session) isOpen() bool { return s.state == fresh || s.state == open }

// isFull reports whether the next request of s has to wait, because 256 replies are
// due: those that shards decide, and those that are not sent (§7). Outcomes of waits
// come in addition. With TLS the answers to new keys count too, by their size.
func (s *session) isFull() bool {
	due := int(s.inFlight) + s.out.replies
	if s.trusted { // the HTTP API bounds its callers, and those that wait for the disk must not stall the others
		due -= int(s.awaitingDisk)
	}
	return due >= maxDue || s.tls != nil && s.tls.Buffered() > maxRetainedOutput
}

// setDeadline sets the timer of s, in place of the one it had.
func (l *loop) setDeadline(s *session, at lease.Instant) {
	l.clearDeadline(s)
	s.timer = l.deadlines.Add(at, s.id.Slot)
}

func (l *loop) clearDeadline(s *session) {
	if s.timer != 0 {
		l.deadlines.Cancel(s.timer)
		s.timer = 0
	}
}

// slot is an entry of a loop's table of sessions. The generation
// distinguishes messages for this session from messages for an earlier one.
type slot struct {
	session *session
	tenant  *tenant // of the session, also after its end
	permits int32   // places that count against that team
	gen     uint16
}

// attach gives s a slot, and with it a name that messages can carry.
func (l *loop) attach(s *session) {
	var i uint32
	if n := len(l.freeSlots); n > 0 {
		i = l.freeSlots[n-1]
		l.freeSlots = l.freeSlots[:n-1]
	} else {
		i = uint32(len(l.slots))
		l.slots = append(l.slots, slot{})
	}
	l.slots[i].gen++
	l.slots[i].session, l.slots[i].tenant = s, nil
	s.id = shard.Session{Slot: i, Loop: uint16(l.idx), Gen: l.slots[i].gen}
	for s.fd >= len(l.sockets) {
		l.sockets = append(l.sockets, nil)
	}
	l.sockets[s.fd] = s
	l.sessions++
}

// detach frees the slot of s. Messages that still name s find nothing.
func (l *loop) detach(s *session) {
	l.slots[s.id.Slot].session = nil
	if l.slots[s.id.Slot].permits == 0 { // else returnTenantPermit frees it
		l.freeSlots = append(l.freeSlots, s.id.Slot)
	}
	l.sockets[s.fd], l.thread.Load().byFD[s.fd] = nil, nil
	l.sessions--
}

// lookup returns the session that id names, or nil when it has ended.
func (l *loop) lookup(id shard.Session) *session {
	if sl := &l.slots[id.Slot]; sl.gen == id.Gen {
		return sl.session
	}
	return nil
}
