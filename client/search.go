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

// leaderSearch looks for the successor of a silent server (§2.13). It is under the client's lock.
//
// A leader whose host is lost closes no connection, so all its clients search at once, and each
// question costs a node a TLS handshake. A client cannot tell a node that is busy with those handshakes
// from a frozen one. If it hangs up on a busy node, it adds to the load; if it waits for a frozen one,
// it loses time. So it does neither: it leaves the slow connection open, and asks one more address.
//
// Each question is a poll. Two parties start polls, and share them: a silent session on which callers
// wait (pollOthers), and the connector (awaitPoll). An address has one poll at a time, and the poll that
// finds the leader becomes the next session. A poll sends only the first hello, which takes over no
// channel, so it harms no session if it arrives late, or at the silent server under another name.
type leaderSearch struct {
	silentAddr string           // address of the silent server; empty: there is no search
	polls      map[string]*poll // in flight, by address
}

// poll is a connection that asks a server whether it leads. Only a leader answers a hello.
type poll struct {
	addr   string
	leads  bool // under Client.mu: a redirect or the server itself has said so
	cancel context.CancelFunc

	found chan *session // unbuffered; offers the connection to the connector, if the server leads
	done  chan struct{} // closed when the poll is over, and end is set
	end   closeReason   // zero if the server leads or the search has ended; only err is set if open has failed
}

// blockingPoll returns the poll to wait for instead of starting another, or nil if there is room.
func (q *leaderSearch) blockingPoll() (awaited *poll) {
	for _, p := range q.polls {
		if p.leads {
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

// endSearchLocked follows the answer of a leader, or of the silent server.
func (c *Client) endSearchLocked() {
	for _, p := range c.search.polls {
		p.cancel()
	}
	c.search = leaderSearch{}
}

// pollLocked returns the poll of addr, which it starts unless it is in flight.
func (c *Client) pollLocked(addr string, leads bool) *poll {
	p := c.search.polls[addr]
	if p == nil {
		ctx, cancel := context.WithCancel(c.ctx)
		p = &poll{addr: addr, cancel: cancel, found: make(chan *session), done: make(chan struct{})}
		if c.search.polls == nil {
			c.search.polls = make(map[string]*poll)
		}
		c.search.polls[addr] = p
		if c.phase != phaseClosed { // otherwise everything that waits for it is being canceled
			c.wg.Go(func() { c.runPoll(ctx, p) })
		}
	}
	p.leads = p.leads || leads
	return p
}

// runPoll is the goroutine of a poll. It follows one redirect, with another poll.
func (c *Client) runPoll(ctx context.Context, p *poll) {
	defer p.cancel()
	limits := c.usualTimeouts()
	if c.cfg.TLS != nil { // as long as a server allows; the search need not wait for it
		limits = timeouts{connect: auth.Timeout, tls: auth.Timeout, greeting: auth.Timeout, hello: auth.Timeout}
	}
	s, err := c.open(ctx, p.addr, limits)
	end := closeReason{err: err}
	if err == nil {
		end = s.queryLeadership(ctx, limits.hello)
		if end.kind != endNone || !c.offerLeader(ctx, p, s) {
			s.raw.Close()
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.search.polls[p.addr] == p {
		delete(c.search.polls, p.addr)
		isElsewhere := end.addr != p.addr && end.addr != c.search.silentAddr && checkAddr(end.addr) == nil
		if end.kind == endMoved && !p.leads && isElsewhere && ctx.Err() == nil {
			c.pollLocked(end.addr, true)
		}
	}
	if ctx.Err() == nil {
		p.end = end
	}
	close(p.done)
}

// queryLeadership sends the first hello. It returns why the connection ends, with kind endNone if the server leads.
func (s *session) queryLeadership(ctx context.Context, timeout time.Duration) closeReason {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { s.raw.Close() })
	var reply codec.Reply2
	_, err := s.conn.Write(s.appendHello(nil, ""))
	for err == nil {
		err = readReply(s.conn, &reply)
		if reply.Op != codec.OpLeader && reply.Op != codec.OpKeepAlive { // after L, a follower goes on with M
			break
		}
	}
	switch {
	case !stop():
		return closeReason{kind: endBroken, err: errSilent}
	case err != nil:
		return s.broken(err, false)
	case reply.Op == codec.OpMoved:
		return s.moved(string(reply.Text))
	case reply.Op == codec.OpError:
		return s.errorReply(string(reply.Text))
	case reply.Op == codec.OpWelcome:
		s.noteWelcome(&reply.Reply)
	}
	return closeReason{}
}

// readReply reads one byte at a time, so that the session's reader can go on behind the reply.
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

// offerLeader gives up the sessions that found replaces, and reports whether the connector has taken it.
// The offer comes after their end, so that found takes over a channel and no further connection has to (§7.7).
func (c *Client) offerLeader(ctx context.Context, p *poll, found *session) bool {
	c.mu.Lock()
	sessions := c.sessionsLocked()
	p.leads = true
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
		c.route.redirect(c.route.target, found.addr)
		retired = c.retireOffTargetLocked()
	}
	c.mu.Unlock()
	for _, old := range retired {
		old.killIfIdle(errRetired)
	}
	for _, s := range replaced {
		s.markReplaced()
		if s.level.Load() == levelExtended { // it has no channel, and is read on for late grants
			continue
		}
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

// isOtherServerThan reports whether s, whose server has answered a hello, is connected to another server than old is.
// Each configured address counts as a server of its own. A redirect may name old's server by another name.
func (s *session) isOtherServerThan(old *session) bool {
	isListed := slices.Contains(s.c.cfg.Addrs, s.addr)
	return s.addr != old.addr && (isListed || fmt.Sprint(s.raw.RemoteAddr()) != fmt.Sprint(old.raw.RemoteAddr()))
}

// pollForTargetLocked returns the poll through which the connector reaches its target, or nil if it dials by itself.
// It changes the target if there is no room for another poll.
func (c *Client) pollForTargetLocked() *poll {
	q, r := &c.search, &c.route
	onlyName := len(r.addrs) == 1 && !r.confirmed // each new connection to it may reach another node
	if q.silentAddr == "" || q.silentAddr == r.target || onlyName {
		return nil
	}
	if p := q.blockingPoll(); p != nil && q.polls[r.target] == nil && !r.confirmed {
		r.setTarget(p.addr)
	}
	return c.pollLocked(r.target, r.confirmed)
}

// awaitPoll is the connector's attempt during a search. If it gives up on the address, the poll goes on.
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

// pollEnded draws the same conclusions for the route as the end of a new session does.
func (c *Client) pollEnded(p *poll, epoch int) {
	switch {
	case p.end.err == nil:
	case p.end.kind == endNone:
		c.dialFailed(p.addr, epoch, p.end.err)
	default:
		c.logClosed(p.addr, p.end)
		c.mu.Lock()
		c.updateRouteLocked(p.addr, epoch, p.end, false)
		completed := c.failIfMismatchedLocked()
		c.mu.Unlock()
		c.deliverAll(completed)
	}
}

// maybePollOthers asks the other servers whether they lead, for as long as this one is silent while
// callers wait. A leader whose host has vanished is then left as soon as it has a successor.
func (s *session) maybePollOthers() {
	s.mu.Lock()
	begin := len(s.c.cfg.Addrs) > 1 && !s.silence.polling && s.isSuspectLocked()
	s.silence.polling = s.silence.polling || begin
	s.mu.Unlock()
	if begin {
		s.c.spawn(s.pollOthers)
	}
}

// pollOthers goes round the addresses behind that of s, as the connector does.
func (s *session) pollOthers() {
	c := s.c
	next := slices.Index(c.cfg.Addrs, s.addr) + 1
	addrs := slices.Concat(c.cfg.Addrs[next:], c.cfg.Addrs[:next])
	for i := 0; c.ctx.Err() == nil && s.isSuspect(); {
		passed := true
		if successor := s.successor(); successor == nil {
			passed = s.pollAndWait(addrs[i])
		} else if successor.level.Load() != levelUnknown {
			s.markReplaced()
		}
		if passed {
			i = (i + 1) % len(addrs)
		}
		if !passed || i == 0 {
			pause(c.ctx, pollInterval)
		}
	}
	c.mu.Lock()
	if !s.retired.Load() && c.search.silentAddr == s.addr { // it has answered, or its callers have left
		c.endSearchLocked()
	}
	c.mu.Unlock()
	s.mu.Lock()
	s.silence.polling = false
	s.mu.Unlock()
}

// pollAndWait starts a poll and gives it a head start, unless addr is that of s or is being asked.
// It returns false if there is no room. Then addr stays next, so that slow addresses cannot take every free slot.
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
	c.awaitClosed(c.ctx, p.done, c.now().add(pollInterval))
	return true
}

// successor returns a later session that the client has with another server, or nil.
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
