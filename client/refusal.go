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
	return s.end.kind == endBroken && s.welcomed && !s.isGreeted()
}

// isGreeted reports whether the hellos of s are answered.
func (s *session) isGreeted() bool { return s.level.Load() != levelUnknown }

// handleRefusal follows the end of a refused session, before sessionEnded.
func (c *Client) handleRefusal(refused *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hasSession := slices.ContainsFunc(c.live, (*session).isGreeted)
	if !hasSession {
		hasSession = c.resumeLocked(refused.addr)
	}
	if hasSession {
		c.giveUpTakeoverLocked(refused)
	}
}

// resumeLocked gives calls again to a withdrawn session with addr that is not silent, and reports whether there is one (§3.4).
func (c *Client) resumeLocked(addr string) bool {
	for s := range c.all {
		isUsable := s.addr == addr && s.isGreeted() && s.silentAt == 0
		if isUsable && c.mayReturnLocked(s) {
			for other := range c.all {
				other.silentAt = 0 // it would come back beside s, and both would stay
			}
			c.returnToLocked(s)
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
	var others, withTurns []*unfenced
	for _, u := range c.unfenced {
		if !u.precedes(refused) {
			others = append(others, u)
		} else if len(u.turns) > 0 {
			u.refused = true
			withTurns = append(withTurns, u)
		}
	}
	c.unfenced = append(others, withTurns...) // the next takeover tries another channel
	c.queue.holdCancels = slices.ContainsFunc(c.unfenced, (*unfenced).holdsCancels)
}
