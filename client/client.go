package client

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/codec"
)

// Client is a connection to one Ticketing server or cluster, to be shared by
// any number of goroutines. Make one with New; it connects when it is first
// used.
type Client struct {
	cfg       Config
	log       *slog.Logger
	startTime time.Time // instant 0

	sessionCalls int // unanswered calls per session beyond which another is opened

	id        [codec.ClientIDSize]byte // lets this client, and no other, cancel its attempts
	idOnce    sync.Once                // see drawID
	name      string                   // never empty
	heldUntil atomic.Int64             // an instant: no ticket outlasts it
	cancels   atomic.Int64             // queued or unanswered

	suspended      atomic.Int64 // how long the machine was suspended since epoch, as far as noticed; only grows
	suspensionSeen atomic.Int64 // suspendedTime when that was noticed
	suspensionMu   sync.Mutex   // held to change the two
	wallAhead      atomic.Int64 // by how much the wall clock was ahead of the monotonic one when that was looked at

	secrets secrets

	wokenCallers atomic.Int64 // callers that were woken and have not run yet

	lastOwner atomic.Uint64 // the last owner given out (§2.2)
	calls     sync.Pool     // of *call; per client, so that a synctest bubble keeps its own

	maxHold      atomic.Int64                   // the server's MAX_HOLD, or noMaxHold; 0: not known
	storm        atomic.Pointer[reconnectStorm] // nil: no server was lost yet
	level        atomic.Int32                   // of the last session whose hellos were answered
	maxHoldStale atomic.Bool                    // a session has begun or ended since the last answer: MAX_HOLD may have changed
	maxHoldQuery chan struct{}                  // capacity 1: a caller asks for MAX_HOLD

	nextSweep atomic.Int64  // instant at which the keeper looks next
	timerWake chan struct{} // capacity 1: next was lowered

	pending atomic.Int64  // what Close waits for: acquires that have not returned, releases, and sessions that linger
	drained chan struct{} // capacity 1: pending reached 0 while closing
	comp    compensations
	counts  counters
	seqs    extensionSeqs
	jobs    jobs

	mu           sync.Mutex
	phase        phase
	queue        queue
	live         []*session            // open, on the target, taking calls
	all          map[*session]struct{} // live, retired and ending
	wokenWriters int                   // writers that were woken and have not taken calls yet
	dialing      bool                  // the connector is at work
	route        route
	search       leaderSearch
	dialer       *dialer // unused with Config.DialContext
	generation   uint32  // of the last session
	staleConns   []*staleConn
	seqWaiters   int                // calls that wait in awaitSeq
	stop         context.CancelFunc // ends the connector and the keeper
	ctx          context.Context    // done once Close has let the releases go
	untilClose   context.Context    // done when Close is called
	closeBegan   context.CancelFunc // ends untilClose
	dial         chan struct{}      // capacity 1: the connector is wanted
	wg           sync.WaitGroup     // every goroutine of the client
	closing      atomic.Bool
	closeDone    chan struct{}
}

// phase only moves forward.
type phase uint8

const (
	phaseOpen     phase = iota
	phaseDraining       // Close was called: no new calls, compensations still go
	phaseClosed         // nothing is queued any more
)

// New checks cfg and returns a client that connects when it is first used.
// Every client must be closed: it has two goroutines of its own.
func New(cfg Config) (*Client, error) {
	sessionCalls := 1
	if cfg.Sessions == 0 {
		sessionCalls = defaultSessionCalls
	}
	cfg, err := cfg.validate()
	if err != nil {
		return nil, err
	}
	c := &Client{
		cfg:       cfg,
		log:       cfg.Logger,
		startTime: time.Now(),

		sessionCalls: sessionCalls,

		maxHoldQuery: make(chan struct{}, 1),
		timerWake:    make(chan struct{}, 1),
		drained:      make(chan struct{}, 1),
		all:          make(map[*session]struct{}),
		dial:         make(chan struct{}, 1),
		closeDone:    make(chan struct{}),
	}
	if err := c.secrets.init(cfg); err != nil {
		return nil, err
	}
	c.dialer = newDialer(c)
	if cfg.DialContext == nil {
		c.cfg.DialContext = c.dialer.dial
	}
	c.name = cmp.Or(cfg.Name, defaultName(cfg.Program))
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	c.suspensionSeen.Store(int64(suspendedTime()))
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.untilClose, c.closeBegan = context.WithCancel(c.ctx)
	c.queue.nextDeadline = never
	c.jobs.next = never
	c.seqs.last = make(map[holdID]*extensionSeq)
	c.nextSweep.Store(int64(never))
	c.route.init(cfg.Addrs)
	c.route.onFailure = c.dialer.handleFailureLocked
	c.wg.Go(c.runTimerLoop)
	c.wg.Go(c.runConnector)
	return c, nil
}

// submit queues a call and wakes a writer or the connector for it, or sends it at once. It reports false when
// the client is closed; the call is the caller's own again then.
func (c *Client) submit(k *call) bool {
	deadline := k.deadline // k is gone once it is queued
	c.mu.Lock()
	if c.phase != phaseOpen && (!k.outlastsClose() || c.phase == phaseClosed) {
		c.mu.Unlock()
		return false
	}
	if k.kind != kindAcquire && !k.background {
		c.pending.Add(1)
	}
	if s := c.claimDirectLocked(k); s != nil {
		c.mu.Unlock()
		k.directSession = s
		s.sendDirect(k)
		return true
	}
	c.queue.push(k)
	s := c.pickWriterLocked()
	dial := c.claimDialLocked()
	c.mu.Unlock()
	c.wake(s, dial)
	c.scheduleSweep(deadline)
	return true
}

// requeue puts back calls that are certainly not executed, in their order.
func (c *Client) requeue(calls []*call) {
	if len(calls) == 0 {
		return
	}
	c.mu.Lock()
	ended := c.requeueLocked(calls)
	s, dial, next := c.pickWriterLocked(), c.claimDialLocked(), c.queue.nextDeadline
	c.mu.Unlock()
	c.wake(s, dial)
	c.scheduleSweep(next)
	c.deliverAll(ended)
}

// requeueLocked is requeue for a caller that wakes and watches. It returns
// calls to deliver: those that a closing client does not send any more.
func (c *Client) requeueLocked(calls []*call) (ended []*call) {
	if c.phase == phaseOpen {
		c.queue.pushFront(calls)
		return nil
	}
	var kept []*call
	for _, k := range calls {
		switch {
		case k.kind != kindAcquire && c.phase == phaseDraining:
			kept = append(kept, k)
		case c.completeClosed(k):
			ended = append(ended, k)
		}
	}
	c.queue.pushFront(kept)
	return ended
}

// completeClosed ends a queued call because the client is closed; see completeQueued.
func (c *Client) completeClosed(k *call) bool {
	if k.kind == kindAcquire {
		return c.completeQueued(k, outcomeClosed, nil)
	}
	return c.completeQueued(k, outcomeIndeterminate, ErrClosed)
}

// completeQueued ends a call that is certainly unsent and off the queue. It frees
// one whose caller has left and reports false for it; otherwise the caller
// delivers k.
func (c *Client) completeQueued(k *call, v outcome, cause error) bool {
	if !k.state.CompareAndSwap(callQueued, callCompleted) {
		c.free(k)
		return false
	}
	if v == outcomeIndeterminate && !k.resent {
		cause = notSent{cause}
	}
	k.complete(v, cause)
	return true
}

// pickWriterLocked chooses a writer to wake for what is queued, the one with the
// fewest unanswered calls; nil when those that are awake will do, or resumed will wake one.
func (c *Client) pickWriterLocked() *session {
	if n := c.queue.len(); n <= c.wokenWriters*wakeFrames || n < batchFrames && !c.queue.urgent && c.wokenCallers.Load() > 0 {
		return nil
	}
	var best *session
	for _, s := range c.live {
		if s.idle && (best == nil || s.load.Load() < best.load.Load()) {
			best = s
		}
	}
	if best != nil {
		best.idle, best.woken = false, true
		c.wokenWriters++
	}
	return best
}

// claimDialLocked reports whether the connector is to be kicked. It is at work
// from then on.
func (c *Client) claimDialLocked() bool {
	if c.dialing || !c.wantDialLocked() {
		return false
	}
	c.dialing = true
	return true
}

// mayDialLocked reports whether another session is allowed. A client that is
// closing may need one for its releases.
func (c *Client) mayDialLocked() bool {
	return (len(c.live) < c.cfg.Sessions || c.nextTakeoverLocked() != nil) &&
		(c.phase == phaseOpen || c.phase == phaseDraining && c.queue.len() > c.queue.acquires.len())
}

// wantDialLocked reports whether another session would help: for the calls, or to fence a channel.
func (c *Client) wantDialLocked() bool {
	return c.mayDialLocked() && (c.nextTakeoverLocked() != nil || c.isOverloadedLocked())
}

// isOverloadedLocked reports whether the sessions have more unanswered calls than they should.
func (c *Client) isOverloadedLocked() bool {
	calls := c.queue.len()
	for _, s := range c.live {
		calls += int(s.load.Load())
	}
	return calls > c.sessionCalls*len(c.live) && (calls > stormSessionCalls*len(c.live) || !c.inStorm())
}

// wake tells the session's writer and the connector, if any, that they are
// wanted. No lock is held.
func (c *Client) wake(s *session, dial bool) {
	if s != nil {
		s.wakeWriter()
	}
	if dial {
		select {
		case c.dial <- struct{}{}:
		default:
		}
	}
}

// take moves calls from the queue to the writer of s. None means: wait to be
// woken.
func (c *Client) take(s *session, batch []*call) []*call {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clearWokenLocked(s)
	if !s.retired.Load() && !c.awaitsHelloLocked(s) && !s.takeoverOnly {
		batch = c.queue.take(batch, batchFrames)
		s.load.Add(int32(len(batch))) // until encode counts them: in between they are unanswered, too
	}
	s.idle = len(batch) == 0 && !s.takeoverOnly
	return batch
}

// clearWokenLocked notes that a woken writer has come, or never will.
func (c *Client) clearWokenLocked(s *session) {
	if s.woken {
		s.woken = false
		c.wokenWriters--
	}
}
