package bench

import (
	"errors"
	"fmt"
	"strconv"

	"ticketing.example/codec"
)

// This file advances a connection's attempts as their replies arrive. keys.go parses the replies, and violation.go
// reports those that match no request.

// replyKind is the outcome of a request. It indexes the arrays of counts and latencies.
type replyKind int

const (
	granted replyKind = iota
	timeout
	busy
	released
	notHeld
	numKinds
)

func (k replyKind) answersRelease() bool { return k == released || k == notHeld }

// reply is a reply with the number of its key.
type reply struct {
	codec.Reply
	key uint32
}

func (r *reply) answersRelease() bool { return r.Op == codec.OpReleased || r.Op == codec.OpNotHeld }

const deniedAdvice = "a user of ACCESS_FILE needs one of its prefixes as --key-prefix"

// handle verifies a reply, and advances the attempt (an acquire and its release) that it answers. Each attempt
// occupies a slot of the connection's pipeline. now is in ns.
func (c *conn) handle(r *reply, now int64) {
	switch r.Op {
	case codec.OpGranted:
		c.handleGranted(r, now)
	case codec.OpTimeout, codec.OpBusy:
		c.handleRefused(r, now)
	case codec.OpReleased, codec.OpNotHeld:
		c.handleReleaseReply(r, now)
	case codec.OpMoved:
		if !c.w.cfg.V3 { // a redirect of protocol 3 names no address
			c.w.run.noteRedirect(string(r.Text))
		}
		c.abort(fmt.Errorf("the server is not the leader (M), which is at %s", quoted(r.Text)))
	case codec.OpLeader:
		c.leader = quoted(r.Text)
	case codec.OpIndeterminate:
		c.abort(errors.New("the server lost leadership (I)"))
	case codec.OpError:
		err := fmt.Errorf("closed by the server: E %s", oneLine(r.Text))
		if string(r.Text) == codec.ReasonBadKey.String() { // every key of a run is valid, so it was denied
			err = fmt.Errorf("%w; %s", err, deniedAdvice)
		}
		c.abort(err)
	}
}

// oneLine escapes text from the server, so that it cannot break a message across lines.
func oneLine(text []byte) string {
	quoted := strconv.QuoteToGraphic(string(text))
	return quoted[1 : len(quoted)-1]
}

// acquireSlot returns the slot whose sent acquire r answers, or nil. An owner, the ID of an acquire, packs the
// connection, a sequence number and the slot index (conn.go).
func (c *conn) acquireSlot(r *reply) (i uint16, s *slot) {
	i = uint16(r.Owner & (1<<slotBits - 1))
	if int(i) >= len(c.slots) {
		return 0, nil
	}
	s = &c.slots[i]
	if s.state != acquiring || s.sentAt == 0 || s.owner != r.Owner || s.key != r.key {
		return 0, nil
	}
	return i, s
}

func (c *conn) handleGranted(r *reply, now int64) {
	i, s := c.acquireSlot(r)
	if s == nil {
		c.unmatched(r, now)
		return
	}
	w := c.w
	w.grants = append(w.grants, grant{
		key: s.key, owner: s.owner, token: r.Token, floor: s.tokenFloor, sent: s.sentAt, received: now,
	})
	g := &w.grants[len(w.grants)-1]
	s.token, s.grantedAt = r.Token, now
	s.leaseStart = w.verify.granted(g)
	for _, key := range c.otherKeys(i) { // the rest of a key set; the floor is already checked
		part := *g
		part.key, part.floor = key, 0
		s.leaseStart = max(s.leaseStart, w.verify.granted(&part))
	}
	if c.lastGrants != nil {
		c.checkOrder(g)
	}
	w.tokenFloor = max(w.tokenFloor, r.Token)
	w.record(granted, s, now)
	switch {
	case w.hold == 0 || w.phase == draining:
		c.release(i, w.releaseDueAt(now), r.Text)
	default:
		s.state = holding
		w.holds.Push(heldGrant{releaseAt: now + w.hold, conn: c, slot: i, token: r.Token})
	}
}

// checkOrder checks FIFO order: one connection's attempts on a key must be granted in the order in which they
// were sent, which is the order of their owners. lastGrants caches the latest-sent grant of each key.
func (c *conn) checkOrder(g *grant) {
	last := &c.lastGrants[int(g.key)&(len(c.lastGrants)-1)]
	if last.token != 0 && last.key == g.key && last.owner > g.owner {
		if g.token > last.token && !g.overtaken { // overtaken: the verifier has reported it already
			c.w.verify.reportOutOfOrder(g, last.owner, last.token)
		}
		return
	}
	*last = lastGrant{key: g.key, owner: g.owner, token: g.token}
}

// handleRefused handles the timeout or busy reply to an acquire.
func (c *conn) handleRefused(r *reply, now int64) {
	i, s := c.acquireSlot(r)
	if s == nil {
		c.unmatched(r, now)
		return
	}
	kind := busy
	if r.Op == codec.OpTimeout {
		kind = timeout
		c.w.verify.timedOut(s.key, c.id, s.owner, s.sentAt, now)
	}
	c.w.record(kind, s, now)
	c.finish(i)
}

func (c *conn) handleReleaseReply(r *reply, now int64) {
	w := c.w
	found := c.releases.take(c.slots, r.Token, r.key)
	if found < 0 {
		c.unmatched(r, now)
		return
	}
	s := &c.slots[found]
	answer := releaseReply{
		key: s.key, conn: c.id, token: s.token,
		leaseStart: s.leaseStart, granted: s.grantedAt, sent: s.sentAt, received: now,
	}
	if r.Op == codec.OpReleased {
		w.verify.released(&answer)
		w.record(released, s, now)
	} else {
		w.verify.notHeld(&answer)
		w.record(notHeld, s, now)
	}
	c.finish(uint16(found))
}

// finish completes a slot's attempt. Unless attempts start at a fixed rate, the slot starts its next one at once.
func (c *conn) finish(i uint16) {
	w, s := c.w, &c.slots[i]
	s.state = idle
	w.inFlight--
	if s.measured {
		w.measuredInFlight--
	}
	w.useSlot(c, i)
}
