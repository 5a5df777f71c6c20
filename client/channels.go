package client

import "slices"

// Channels order requests across connections (§7.7, E8).
//
// When the client gives up a connection, requests that it has written there may still be in transit, and
// execute after later requests on a new connection. An acquire that executes after its own cancel locks the key
// for a whole lease. A late lease extension can shorten a lease that its holder relies on.
//
// So each session (connection) states a channel number and a generation in its second hello, a handshake frame.
// Sessions that are open side by side have different channels, and each new session has a higher generation.
// Before the server answers that hello, it closes the client's older connection in the same channel. This is a
// takeover: a request of the older connection executes before all requests of the new one, or never (E8.3).
//
// A session that closes with acquires or lease extensions unanswered leaves a staleConn behind. Until its channel
// is taken over, the client holds back queued cancels. Keep and ExtendWith assume meanwhile that unanswered
// extensions may still execute (order.go). The next session gets the stale connection's channel. If calls need no
// new session, the client opens one only for the takeover. Two cases are special, in which the new session reaches:
//
//   - Another node. Only a leader answers hellos, and a failover or restart closes the old leader's connections.
//     A frozen or partitioned old leader closes them late, but can commit nothing more. So the guarantee holds.
//   - A full server, which refuses the connection. It would have admitted a takeover, so the stale connection is
//     almost certainly gone. If another session is usable, the cancels are sent there: at worst, a late acquire
//     blocks a key for one lease. A late extension could give a key two holders, so extensions still count as able
//     to execute (serverfull.go).

// channelState is what a client knows about its channels. It is guarded by Client.mu.
type channelState struct {
	generation uint32       // generation of the newest session
	staleConns []*staleConn // changed only through setStaleConnsLocked
	seqWaits   int          // number of calls blocked in awaitSeq
}

// staleConn is a connection that the client has closed, but that may still be open at the server.
type staleConn struct {
	channel, generation uint32
	seqs                []*extensionSeq // one reference per unanswered lease extension (order.go)
	serverFull          bool            // a full server has refused the takeover; cancels no longer wait for it
}

// setStaleConnsLocked replaces the stale connections, and holds back queued cancels while one of them requires it.
func (c *Client) setStaleConnsLocked(all []*staleConn) {
	c.channels.staleConns = all
	c.queue.holdCancels = slices.ContainsFunc(all, (*staleConn).holdsCancels)
}

func (c *Client) addStaleConn(stale *staleConn) {
	if stale != nil {
		c.mu.Lock()
		c.setStaleConnsLocked(append(c.channels.staleConns, stale))
		c.mu.Unlock()
	}
}

// nextTakeoverLocked returns a stale connection whose takeover is awaited and has not begun, or nil.
func (c *Client) nextTakeoverLocked() *staleConn {
	for _, stale := range c.channels.staleConns {
		if c.isAwaitedLocked(stale) && !slices.ContainsFunc(c.live, stale.isTakenOverBy) {
			return stale
		}
	}
	return nil
}

// isAwaitedLocked reports whether a lease extension or a cancel depends on the takeover of stale. Once a full
// server has refused the takeover, only calls that wait behind an earlier extension count.
func (c *Client) isAwaitedLocked(stale *staleConn) bool {
	if stale.serverFull {
		return c.channels.seqWaits > 0
	}
	return len(stale.seqs) > 0 || c.queue.cancels.len() > 0
}

func (stale *staleConn) holdsCancels() bool { return !stale.serverFull }

func (stale *staleConn) isTakenOverBy(s *session) bool {
	return stale.channel == s.channel && stale.generation < s.generation
}

// assignChannelLocked gives a new session its channel and generation. It never reuses the channel of a session
// that is merely slow, because the takeover would drop the callers waiting there. It prefers the channel of a
// stale connection, which the server may still count against max_connections.
func (c *Client) assignChannelLocked(s *session) {
	c.channels.generation++
	s.generation = c.channels.generation
	taken := make(map[uint32]bool, len(c.all))
	for other := range c.all {
		taken[other.channel] = true
	}
	stale := c.nextTakeoverLocked()
	free := slices.IndexFunc(c.channels.staleConns, func(stale *staleConn) bool { return !taken[stale.channel] })
	if stale == nil && free >= 0 {
		// The call that wanted a takeover may have left during the dial. s still takes over a channel.
		stale = c.channels.staleConns[free]
	}
	if stale != nil {
		// s takes no calls if the live sessions can carry the load.
		s.channel, s.takeoverOnly = stale.channel, len(c.live) > 0 && !c.isOverloadedLocked()
		return
	}
	for s.channel = 1; taken[s.channel]; s.channel++ {
	}
}

// takeoverDone runs when the hellos of s are answered. It forgets the stale connections of that channel, and
// retires s (gives it no more calls) if other sessions suffice.
func (c *Client) takeoverDone(s *session) {
	c.mu.Lock()
	remaining := slices.DeleteFunc(c.channels.staleConns, func(stale *staleConn) bool {
		if stale.isTakenOverBy(s) {
			for _, seq := range stale.seqs {
				c.seqs.unref(seq)
			}
		}
		return stale.isTakenOverBy(s)
	})
	c.setStaleConnsLocked(remaining)
	if !s.retired.Load() {
		c.endSearchLocked()
		if !c.route.failed {
			c.route.reason = nil // connecting has succeeded
		}
	}
	hasServedItsPurpose := s.takeoverOnly && len(c.live) > 1
	exceedsSessions := len(c.live) > c.cfg.Sessions
	surplus := hasServedItsPurpose || exceedsSessions
	s.takeoverOnly = surplus
	c.mu.Unlock()
	if surplus {
		c.retire(s, retireUnneeded)
	}
	s.wakeWriter()
}
