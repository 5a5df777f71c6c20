package client

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// leaderSearch looks for the new leader while the current server is silent (§2.13). It is guarded by Client.mu.
//
// A leader whose host is lost closes no connection. So the client polls the other addresses: it connects and
// sends a hello, which only a leader answers; a follower redirects. All clients search at once, and each poll
// costs a node a TLS handshake. A client cannot tell a node that is busy with those handshakes from a frozen
// one. Hanging up on a busy node adds to its load, and waiting for a frozen one loses time. So the client
// leaves the slow connection open, and polls one more address.
//
// Two goroutines start polls, and share them. One belongs to a silent session on which callers wait (pollOthers).
// The other is the connector, which dials sessions (awaitPoll). An address has one poll at a time, and the poll that
// finds the leader becomes the next session.
//
// A poll sends only the first of a session's two hellos. The second would make the server close an older connection
// of this client, which is called taking over its channel (channels.go). So a poll harms no session if it arrives
// late, or reaches the silent server under another name.
type leaderSearch struct {
	silentAddr string           // empty if no search is running
	polls      map[string]*poll // the polls in flight, by address
}

// poll is a connection that asks one server whether it is the leader.
type poll struct {
	addr           string
	presumedLeader bool // a redirect or the server itself has said that it leads; guarded by Client.mu
	cancel         context.CancelFunc

	found chan *session // unbuffered; offers the connection to the connector, if the server leads
	done  chan struct{} // closed when the poll is over, and its result is set

	// The result. Both fields are zero if the server leads or the poll was cancelled.
	dialErr error       // why no connection could be opened
	end     closeReason // why the connection led to no leader
}

// blockingPoll returns the poll to wait for instead of starting another: one whose server is presumed to lead, or
// any if maxPolls are in flight. Otherwise it returns nil.
func (q *leaderSearch) blockingPoll() (awaited *poll) {
	for _, p := range q.polls {
		if p.presumedLeader {
			return p
		}
		if len(q.polls) >= maxPolls {
			awaited = p
		}
	}
	return awaited
}

func (c *Client) beginSearchLocked(silent string) {
	if c.search.silentAddr != silent {
		c.search.silentAddr = silent
		c.noteSilence(silent)
	}
}

// endSearchLocked cancels all polls, because a leader or the silent server has answered.
func (c *Client) endSearchLocked() {
	for _, p := range c.search.polls {
		p.cancel()
	}
	c.search = leaderSearch{}
}

// pollLocked returns the poll of addr, which it starts unless it is in flight.
func (c *Client) pollLocked(addr string, presumedLeader bool) *poll {
	p := c.search.polls[addr]
	if p == nil {
		ctx, cancel := context.WithCancel(c.life.ctx)
		p = &poll{addr: addr, cancel: cancel, found: make(chan *session), done: make(chan struct{})}
		if c.search.polls == nil {
			c.search.polls = make(map[string]*poll)
		}
		c.search.polls[addr] = p
		if c.phase != phaseClosed { // otherwise every goroutine that waits for the poll is being cancelled
			c.life.wg.Go(func() { c.runPoll(ctx, p) })
		}
	}
	p.presumedLeader = p.presumedLeader || presumedLeader
	return p
}

// runPoll is the goroutine of a poll. It follows one redirect, with another poll.
func (c *Client) runPoll(ctx context.Context, p *poll) {
	defer p.cancel()
	limits := c.usualTimeouts()
	if c.cfg.TLS != nil { // wait as long as a server allows a handshake; the search goes on meanwhile
		limits = timeouts{connect: auth.Timeout, tls: auth.Timeout, greeting: auth.Timeout, hello: auth.Timeout}
	}
	var end closeReason
	s, dialErr := c.open(ctx, p.addr, limits)
	if dialErr == nil {
		end = s.queryLeadership(ctx, limits.hello)
		adopted := end.kind == endNone && c.offerLeader(ctx, p, s)
		if !adopted {
			s.raw.Close()
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.search.polls[p.addr] == p {
		delete(c.search.polls, p.addr)
		// The poll that a redirect starts is of a presumed leader, so it follows no further redirect.
		isElsewhere := end.addr != p.addr && end.addr != c.search.silentAddr && checkAddr(end.addr) == nil
		if end.kind == endMoved && !p.presumedLeader && isElsewhere && ctx.Err() == nil {
			c.pollLocked(end.addr, true)
		}
	}
	if ctx.Err() == nil {
		p.dialErr, p.end = dialErr, end
	}
	close(p.done)
}

// queryLeadership sends the first hello. It returns the zero closeReason if the server leads.
func (s *session) queryLeadership(ctx context.Context, timeout time.Duration) closeReason {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { s.raw.Close() })
	var reply codec.Reply2
	_, err := s.conn.Write(s.appendHello(nil, ""))
	for err == nil {
		err = readReply(s.conn, &reply)
		if reply.Op != codec.OpLeader && reply.Op != codec.OpKeepAlive { // a follower announces the leader, and then redirects
			break
		}
	}
	switch {
	case !stop(): // ctx is done, and has closed the connection
		return closeReason{kind: endBroken, err: errSilent}
	case err != nil:
		return s.broken(err, false)
	case reply.Op == codec.OpMoved:
		return s.moved(string(reply.Text))
	case reply.Op == codec.OpError:
		return s.errorReply(string(reply.Text))
	case reply.Op == codec.OpNotHeld:
		return s.lacksExtensions()
	case reply.Op == codec.OpWelcome:
		s.noteWelcome(&reply.Reply)
	}
	return closeReason{}
}

// readReply reads one byte at a time, so that later bytes are left for the session's reader.
func readReply(r io.Reader, reply *codec.Reply2) error {
	var frame []byte
	for {
		frame = append(frame, 0)
		if _, err := io.ReadFull(r, frame[len(frame)-1:]); err != nil {
			return err
		}
		n, err := codec.ParseReply(frame, &reply.Reply)
		if err != nil {
			n, err = codec.ParseReply2(frame, reply)
		}
		if n > 0 || err != nil {
			return err
		}
	}
}

// offerLeader hands found, the connection of poll p to the leader, to the connector, and reports whether the
// connector took it. It does so in three steps:
//
//  1. If a session with another server is silent or closing, or no session is in use, make the leader the route's
//     target. That retires the sessions with other addresses: they get no new calls.
//  2. Treat the silent or closing ones as hung, and wait until they have closed. Then found
//     can take over one of their channels, which would otherwise need a further connection (§7.7).
//  3. Offer found for as long as the connector is dialing that address.
func (c *Client) offerLeader(ctx context.Context, p *poll, found *session) bool {
	c.mu.Lock()
	sessions := c.sessionsLocked()
	p.presumedLeader = true
	for _, other := range c.search.polls {
		if other != p {
			other.cancel()
		}
	}
	c.mu.Unlock()
	replaced := slices.DeleteFunc(sessions, func(s *session) bool { return !s.isReplaceable() || !found.isOtherServerThan(s) })

	var retired []*session
	c.mu.Lock()
	if ctx.Err() == nil && (len(replaced) > 0 || len(c.live) == 0) {
		c.route.redirect(c.route.target, found.addr) // as if the current target had named the leader
		retired = c.retireOffTargetLocked()
	}
	c.mu.Unlock()
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
	for _, s := range replaced {
		s.markReplaced() // the next tick fails its acquires, and resends its other requests
		select {
		case <-s.gone:
		case <-ctx.Done():
		}
	}

	for ctx.Err() == nil && c.isDialing(found.addr) {
		select {
		case p.found <- found:
			return true
		case <-time.After(pollInterval):
		}
	}
	return false
}

func (c *Client) isDialing(addr string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dialing && c.route.target == addr
}

// isOtherServerThan reports whether s and old are connected to different servers. Each configured address
// counts as a server of its own, but a redirect may name the server of old by another name.
func (s *session) isOtherServerThan(old *session) bool {
	isListed := slices.Contains(s.c.cfg.Addrs, s.addr)
	return s.addr != old.addr && (isListed || fmt.Sprint(s.raw.RemoteAddr()) != fmt.Sprint(old.raw.RemoteAddr()))
}

// pollForTargetLocked returns the poll through which the connector reaches its target, or nil if the connector
// is to dial by itself. If there is no room for another poll, the target becomes the address of a running one.
func (c *Client) pollForTargetLocked() *poll {
	q, r := &c.search, &c.route
	mayBeBalancer := len(r.addrs) == 1 && !r.targetIsPresumedLeader // each new connection to the only address may reach another node
	if q.silentAddr == "" || q.silentAddr == r.target || mayBeBalancer {
		return nil
	}
	if p := q.blockingPoll(); p != nil && q.polls[r.target] == nil && !r.targetIsPresumedLeader {
		r.setTarget(p.addr)
	}
	return c.pollLocked(r.target, r.targetIsPresumedLeader)
}

// awaitPoll takes the place of the connector's dial during a search. With TLS, it stops waiting for a slow poll once
// there is room for another. The slow poll keeps running.
func (c *Client) awaitPoll(ctx context.Context, p *poll, epoch int) {
	for {
		select {
		case s := <-p.found:
			s.epoch = epoch
			c.adopt(s)
			return
		case <-p.done:
			c.pollEnded(p, epoch)
			return
		case <-ctx.Done():
			return
		case <-time.After(clusterConnectTimeout):
		}
		c.mu.Lock()
		hasRoom := c.search.blockingPoll() == nil
		c.mu.Unlock()
		if hasRoom && c.cfg.TLS != nil { // without TLS, the poll has the usual timeouts
			c.dialFailed(p.addr, epoch, fmt.Errorf("%s: %w", p.addr, errConnecting))
			return
		}
	}
}

// pollEnded updates the route after a failed poll, as after a failed session.
func (c *Client) pollEnded(p *poll, epoch int) {
	switch {
	case p.dialErr != nil:
		c.dialFailed(p.addr, epoch, p.dialErr)
	case p.end.kind != endNone:
		c.logClosed(p.addr, p.end)
		c.mu.Lock()
		c.updateRouteLocked(p.addr, epoch, p.end, false)
		completed := c.failIfMismatchedLocked(p.end.err)
		c.mu.Unlock()
		c.deliverAll(completed)
	}
}

// maybePollOthers starts polling the other servers if s is suspect: silent while callers wait on it.
func (s *session) maybePollOthers() {
	s.mu.Lock()
	begin := len(s.c.cfg.Addrs) > 1 && !s.silence.polling && s.isSuspectLocked()
	s.silence.polling = s.silence.polling || begin
	s.mu.Unlock()
	if begin {
		s.c.spawn(s.pollOthers)
	}
}

// pollOthers polls the addresses round robin, starting after that of s, for as long as s is suspect.
func (s *session) pollOthers() {
	c := s.c
	next := slices.Index(c.cfg.Addrs, s.addr) + 1
	addrs := slices.Concat(c.cfg.Addrs[next:], c.cfg.Addrs[:next])
	for i := 0; c.life.ctx.Err() == nil && s.isSuspect(); {
		advance := true // whether to go on to the next address
		if successor := s.successor(); successor == nil {
			advance = s.pollAndWait(addrs[i])
		} else if successor.isNegotiated() { // successor's hellos are answered, so it reaches the leader
			s.markReplaced()
		}
		if advance {
			i = (i + 1) % len(addrs)
		}
		// Sleep after each round of the addresses, and whenever there is no room for a poll.
		if !advance || i == 0 {
			sleep(c.life.ctx, pollInterval)
		}
	}
	c.mu.Lock()
	if !s.retired.Load() && c.search.silentAddr == s.addr { // s has answered, or its callers have left
		c.endSearchLocked()
	}
	c.mu.Unlock()
	s.mu.Lock()
	s.silence.polling = false
	s.mu.Unlock()
}

// pollAndWait starts a poll of addr and waits up to pollInterval for it, unless addr is that of s or is being
// polled. It returns false if there is no room for another poll. The caller then tries addr again, so that slow
// addresses cannot starve it.
func (s *session) pollAndWait(addr string) bool {
	c := s.c
	c.mu.Lock()
	c.beginSearchLocked(s.addr)
	skip := addr == s.addr || c.search.polls[addr] != nil
	if skip || c.search.blockingPoll() != nil {
		c.mu.Unlock()
		return skip
	}
	p := c.pollLocked(addr, false)
	c.mu.Unlock()
	c.awaitClosed(c.life.ctx, p.done, c.now().add(pollInterval))
	return true
}

// successor returns a newer live session with another server, or nil.
func (s *session) successor() *session {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	for _, other := range s.c.live {
		if other.generation > s.generation && other.isOtherServerThan(s) {
			return other
		}
	}
	return nil
}
