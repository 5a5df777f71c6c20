package client

import "slices"

// At a user's max_connections, a server admits a new connection only in place of another one of the same
// client: its predecessor in the channel, or else a silent one, which it evicts (E12.4). If there is
// none, it answers the first hello and closes. The client does not learn of an eviction, so it may ask
// for a connection that it cannot get for as long as callers keep another one open. The refusal tells it to
// make do with that one.

// wasRefused reports whether the connection closed after only its first hello was answered.
func (s *session) wasRefused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.end.kind == endBroken && s.helloAnswered && !s.isNegotiated()
}

// isNegotiated reports whether the hellos of s are answered.
func (s *session) isNegotiated() bool { return s.level.Load() != levelUnknown }

// handleRefusal follows the end of a refused session, before sessionEnded.
func (c *Client) handleRefusal(refused *session) {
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

// reuseSessionLocked gives calls again to a withdrawn session with addr that is not silent, and reports whether there is one (§3.4).
func (c *Client) reuseSessionLocked(addr string) bool {
	for s := range c.all {
		isUsable := s.addr == addr && s.isNegotiated() && s.silentGeneration == 0
		if isUsable && c.mayReinstateLocked(s) {
			for other := range c.all {
				other.silentGeneration = 0 // it would come back beside s, and both would stay
			}
			c.reinstateLocked(s)
			s.wakeWriter()
			return true
		}
	}
	return false
}

// giveUpTakeoverLocked lets the cancels go that waited for the refused session: the server has no connection
// left in its channel (§7.7). A later takeover could only evict the session in use, or take another client's place.
//
// A connection that breaks between the hellos looks like a refusal. A cancel that then overtakes its acquire
// blocks a key for one lease. A late extension could give a key two holders, so turns go on waiting.
func (c *Client) giveUpTakeoverLocked(refused *session) {
	var others, withSeqs []*staleConn
	for _, u := range c.staleConns {
		if !u.isTakenOverBy(refused) {
			others = append(others, u)
		} else if len(u.seqs) > 0 {
			u.refused = true
			withSeqs = append(withSeqs, u)
		}
	}
	c.staleConns = append(others, withSeqs...) // the next takeover tries another channel
	c.queue.holdCancels = slices.ContainsFunc(c.staleConns, (*staleConn).holdsCancels)
}
