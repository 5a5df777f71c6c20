package client

import "slices"

// This file handles a server that refuses a connection because the client's user has reached max_connections.
//
// At that limit, the server admits a new connection only in place of another one of the same client: the older
// connection with the same channel number (a takeover, see channels.go), or else a silent one, which it evicts
// (E12.4). If there is neither, it answers only the first of the two hello frames, and closes.
//
// The client is not told about evictions. It could therefore retry forever to take over a connection that is
// already gone, or to replace a retired session (one that takes no new calls) on which callers still wait. So
// after a refusal it makes do with the session that it has, and sends the cancels that waited for the takeover.

// wasServerFull reports whether the connection closed after only its first hello was answered.
func (s *session) wasServerFull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.end.kind == endBroken && s.helloAnswered && !s.isNegotiated()
}

// isNegotiated reports whether both hellos of s are answered.
func (s *session) isNegotiated() bool { return s.negotiated.Load() }

// handleServerFull runs when a refused session has closed, before sessionEnded.
func (c *Client) handleServerFull(refused *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hasSession := slices.ContainsFunc(c.live, (*session).isNegotiated)
	if !hasSession {
		hasSession = c.reuseSessionLocked(refused.addr)
	}
	if hasSession {
		c.giveUpTakeoverLocked(refused)
	}
}

// reuseSessionLocked puts a retired session to addr back into use, and reports whether it found one (§3.4). It
// skips those that were retired because the server was silent.
func (c *Client) reuseSessionLocked(addr string) bool {
	for s := range c.all {
		isUsable := s.addr == addr && s.isNegotiated() && !s.isRetiredForSilence()
		if isUsable && c.mayReinstateLocked(s) {
			for other := range c.all {
				other.silentGeneration = 0 // a silent session must not be reinstated beside s, or both would stay open
			}
			c.reinstateLocked(s)
			s.wakeWriter()
			return true
		}
	}
	return false
}

// giveUpTakeoverLocked unblocks the cancels that waited for the refused session's takeover. The refusal shows
// that the server has no connection left in that channel (§7.7). Another takeover could only evict the session
// in use, or take a connection that another client needs.
//
// But a connection that breaks between the two hellos looks like a refusal. So requests may still execute on the
// stale connection, which the client has closed but not taken over. A late acquire only blocks a key for one lease.
// A late extension could give a key two holders, so a connection with unanswered extensions (seqs) stays listed.
func (c *Client) giveUpTakeoverLocked(refused *session) {
	var others, withSeqs []*staleConn
	for _, stale := range c.channels.staleConns {
		if !stale.isTakenOverBy(refused) {
			others = append(others, stale)
		} else if len(stale.seqs) > 0 {
			stale.serverFull = true
			withSeqs = append(withSeqs, stale)
		}
	}
	c.setStaleConnsLocked(append(others, withSeqs...)) // last, so that the next takeover tries another channel
}
