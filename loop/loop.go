package loop

import (
	"runtime/debug"
	"sync/atomic"

	"github.com/panjf2000/gnet/v2/pkg/netpoll"
	"github.com/panjf2000/gnet/v2/pkg/queue"
	"golang.org/x/sys/unix"

	"ticketing.example/lease"
	"ticketing.example/shard"
)

// loop is one event loop with its shard. Unless a field says otherwise, only the
// loop's goroutine touches it.
type loop struct {
	srv    *Server
	idx    int // shard i belongs to loop i
	shard  *shard.Shard
	member *member       // nil on a single node
	now    lease.Instant // read at the start of a turn, and again after input, mail and confirmations

	// Sessions.
	sockets   []*session // by descriptor
	slots     []slot     // by shard.Session.Slot
	freeSlots []uint32
	sessions  int          // live ones
	touched   []*session   // to be looked at at the end of the turn
	deadlines *lease.Wheel // of sessions; the values are slots, some with ofReader
	current   *session     // that the loop works for now: a panic ends it
	draining  bool
	spare     buffers // for output

	// Input.
	in      input
	clear   []byte // TLS: where records are decrypted
	parsed  [parsedTogether]request
	keySets []byte // of parsed, where a protocol writes them in another way
	fetched uint64 // without meaning: it keeps the compiler from leaving out Shard.Fetch
	parsing bool   // looks at bytes of a client: a panic now is about that client alone

	// Answers.
	answering bool        // answerWaiters is running
	vacated   [places]int // by answers since returnPlaces
	storing   storing

	// Other loops.
	outboxes     []*batch // by loop; nil when there is nothing to send
	outgoing     []int    // loops with an outbox
	mail         mailbox  // any goroutine
	lane         []*session
	waitsForLane atomic.Bool // any goroutine: lane may not be empty

	// The poller. Its thread-safe methods are Trigger and those about descriptors.
	poller     *netpoll.Poller
	mailSignal signal // any goroutine
	alarm      signal
	alarmSpec  unix.ItimerSpec
	armed      lease.Instant // what the alarm is set to; Never when it is not set
	stopped    chan struct{} // closed when the goroutine has ended

	// Numbers that are published on request.
	ended        [EndReasons]uint64
	busyInFlight uint64
	busyState    uint64
	peakKeys     int // since memory was last given back
	published    atomic.Pointer[LoopSnapshot]
	asked        atomic.Bool // any goroutine: the loop was asked to publish, and has not yet

	placed atomic.Int64 // any goroutine: connections of this loop
}

// A turn is the work of a loop for one event: it reads the clock, handles the event,
// and finish sends the results.

// handleEvent is the turn for an event of a descriptor.
func (l *loop) handleEvent(fd int, events netpoll.IOEvent, _ netpoll.IOFlags) error {
	l.now = l.srv.clock()
	l.dispatch(fd, events)
	l.finish()
	return l.member.failure()
}

// do has l run f in a turn of its own, after those given before. It returns false
// when the loop has stopped.
func (l *loop) do(f func()) bool {
	l.srv.stopping.RLock()
	defer l.srv.stopping.RUnlock()
	if l.srv.isStopped() {
		return false
	}
	return l.poller.Trigger(queue.HighPriority, func(any) error {
		l.now = l.srv.clock()
		l.run(f)
		l.finish()
		return l.member.failure()
	}, nil) == nil
}

func (l *loop) run(f func()) {
	defer l.survive()
	f()
}

// dispatch handles an event. One of a descriptor without a session belongs to a
// session that an earlier event of the same pass has closed. No new session can have
// the descriptor yet, because the poller runs functions of do after the events.
func (l *loop) dispatch(fd int, events netpoll.IOEvent) {
	defer l.survive()
	switch {
	case fd == int(l.mailSignal): // finish takes the mail
		l.resumeReleases()
	case fd == int(l.alarm):
		l.armed = lease.Never
		l.expire()
	case l.sockets[fd] != nil:
		l.current = l.sockets[fd]
		l.handleSocket(l.current, events)
	}
}

func (l *loop) handleSocket(s *session, events netpoll.IOEvent) {
	if netpoll.IsWriteEvent(events) && s.out.blocked {
		s.out.blocked = false
		l.touch(s)
	}
	switch {
	case netpoll.IsReadEvent(events) && s.watched != forChange:
		l.handleInput(s)
	case netpoll.IsErrorEvent(events, 0) && isBroken(s.fd):
		l.endSession(s, EndReset)
	}
}

// finish ends a turn: it takes the mail of other loops, sends replies and messages,
// and sets the alarm.
func (l *loop) finish() {
	defer l.survive()
	if l.member.failure() != nil {
		return
	}
	l.member.postConfirmed()
	l.receive()
	for l.answerWaiters(); len(l.touched) > 0; l.answerWaiters() {
		// The last first: a client that was granted a key is to go on before the client
		// that has released it.
		last := len(l.touched) - 1
		s := l.touched[last]
		l.touched, s.touched = l.touched[:last], false
		l.current = s
		l.returnPlaces()
		l.settle(s)
		l.current = nil
	}
	l.returnPlaces()
	l.member.submit()
	if len(l.outgoing) > 0 {
		l.postOutboxes()
	}
	l.arm()
	l.watchMemory()
	l.current = nil
}

// receive takes the mail of other loops. The clock is read again: a request may have
// been sent after this turn began, and its wait or lease would end early.
func (l *loop) receive() {
	if l.mail.empty() {
		return
	}
	b := l.mail.takeAll()
	l.now = l.srv.clock()
	for b != nil {
		next := b.next
		l.handleMail(b)
		b = next
	}
}

// resumeReleases goes on with the sessions that wait for the release lane, first
// come first served, until the lane is full again.
func (l *loop) resumeReleases() {
	waiting := l.lane
	l.lane = nil
	for i, s := range waiting {
		if s.state != open || s.pause != untilRelease {
			continue
		}
		if l.resume(s); s.pause == untilRelease { // again, and first in the list
			l.lane = append(l.lane, waiting[i+1:]...)
			return
		}
		l.touch(s)
	}
}

// arm sets the alarm for the next deadline if it is not set early enough. An alarm
// that turns out to be too early costs an empty turn, which is cheaper than to set it
// back each time.
func (l *loop) arm() {
	next := min(l.shard.Next(), l.deadlines.Next())
	if next >= l.armed {
		return
	}
	if err := l.setAlarm(next); err != nil {
		l.srv.log.Error("the timer of a loop cannot be set", "loop", l.idx, "error", err)
		return
	}
	l.armed = next
}

// survive ends the session that a panic hit, and only that. On a node of a cluster
// a panic ends the node, unless it came from the bytes of one client.
func (l *loop) survive() {
	p := recover()
	if p == nil {
		return
	}
	l.srv.panics.Add(1)
	stack := string(debug.Stack())
	if !l.parsing && l.member.breakDown(p, stack) {
		return
	}
	l.parsing, l.answering = false, false
	l.srv.log.Error("panic while serving; closing the session", "loop", l.idx, "panic", p, "stack", stack)
	if s := l.current; s != nil {
		l.current = nil
		l.endSession(s, EndPanic)
		l.enter(s, closed)
	}
	l.mailSignal.send() // the next turn finishes the work of this one
}
