package bench

import (
	"errors"
	"fmt"
	"strconv"

	"ticketing.example/codec"
)

// This file advances a connection's attempts as their replies arrive. keys.go parses the replies, and violation.go
// reports those that match no request. A worker (conn.w) is a thread that drives several connections.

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
// occupies a slot (conn.go) of the connection's pipeline. now is in ns.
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
func (c *conn) acquireSlot(r *reply) (i uint16, attempt *slot) {
	i = uint16(r.Owner & (1<<slotBits - 1))
	if int(i) >= len(c.slots) {
		return 0, nil
	}
	attempt = &c.slots[i]
	awaitsReply := attempt.state == acquiring && attempt.sentAt != 0
	if !awaitsReply || attempt.owner != r.Owner || attempt.key != r.key {
		return 0, nil
	}
	return i, attempt
}

func (c *conn) handleGranted(r *reply, now int64) {
	i, attempt := c.acquireSlot(r)
	if attempt == nil {
		c.unmatched(r, now)
		return
	}
	attempt.token, attempt.grantedAt = r.Token, now
	c.verifyGrant(i)
	c.w.record(granted, attempt, now)
	c.holdOrRelease(i, r.Text, now)
}

// verifyGrant logs the grant that slot i has just received, and checks its token and order.
func (c *conn) verifyGrant(i uint16) {
	worker, attempt := c.w, &c.slots[i]
	worker.grants = append(worker.grants, grant{
		key: attempt.key, owner: attempt.owner, token: attempt.token, floor: attempt.tokenFloor,
		sent: attempt.sentAt, received: attempt.grantedAt,
	})
	logged := &worker.grants[len(worker.grants)-1]
	attempt.leaseStart = worker.verify.granted(logged)
	for _, key := range c.otherKeys(i) { // the rest of a key set; the floor is already checked
		part := *logged
		part.key, part.floor = key, 0
		attempt.leaseStart = max(attempt.leaseStart, worker.verify.granted(&part))
	}
	if c.lastGrants != nil {
		c.checkOrder(logged)
	}
	worker.tokenFloor = max(worker.tokenFloor, attempt.token)
}

// holdOrRelease releases the grant of slot i, at once or after the run's hold time. keys is the text of the grant.
func (c *conn) holdOrRelease(i uint16, keys []byte, now int64) {
	worker, attempt := c.w, &c.slots[i]
	if worker.hold == 0 || worker.phase == draining {
		c.release(i, worker.releaseDueAt(now), keys)
		return
	}
	attempt.state = holding
	worker.holds.Push(heldGrant{releaseAt: now + worker.hold, conn: c, slot: i, token: attempt.token})
}

// checkOrder checks FIFO order: one connection's attempts on a key must be granted in the order in which they
// were sent, which is the order of their owners. lastGrants caches the latest-sent grant of each key.
func (c *conn) checkOrder(got *grant) {
	last := &c.lastGrants[int(got.key)&(len(c.lastGrants)-1)]
	if last.token != 0 && last.key == got.key && last.owner > got.owner {
		if got.token > last.token && !got.overtaken { // overtaken: the verifier has reported it already
			c.w.verify.reportOutOfOrder(got, last.owner, last.token)
		}
		return
	}
	*last = lastGrant{key: got.key, owner: got.owner, token: got.token}
}

// handleRefused handles the timeout or busy reply to an acquire.
func (c *conn) handleRefused(r *reply, now int64) {
	i, attempt := c.acquireSlot(r)
	if attempt == nil {
		c.unmatched(r, now)
		return
	}
	kind := busy
	if r.Op == codec.OpTimeout {
		kind = timeout
		c.w.verify.timedOut(attempt.key, c.id, attempt.owner, attempt.sentAt, now)
	}
	c.w.record(kind, attempt, now)
	c.finish(i)
}

func (c *conn) handleReleaseReply(r *reply, now int64) {
	worker := c.w
	found := c.releases.take(c.slots, r.Token, r.key)
	if found < 0 {
		c.unmatched(r, now)
		return
	}
	attempt := &c.slots[found]
	answer := releaseReply{
		key: attempt.key, conn: c.id, token: attempt.token,
		leaseStart: attempt.leaseStart, granted: attempt.grantedAt, sent: attempt.sentAt, received: now,
	}
	if r.Op == codec.OpReleased {
		worker.verify.released(&answer)
		worker.record(released, attempt, now)
	} else {
		worker.verify.notHeld(&answer)
		worker.record(notHeld, attempt, now)
	}
	c.finish(uint16(found))
}

// finish completes a slot's attempt. Unless attempts start at a fixed rate, the slot starts its next one at once.
func (c *conn) finish(i uint16) {
	worker, attempt := c.w, &c.slots[i]
	attempt.state = idle
	worker.inFlight--
	if attempt.measured {
		worker.measuredInFlight--
	}
	worker.useSlot(c, i)
}
