package bench

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"ticketing.example/codec"
)

// This file adapts the benchmark to protocol 3 (docs/reference/protocol-3.md) and its key sets, which are locked
// together. A slot is a position in a connection's pipeline, and runs one attempt (acquire) at a time. Replies
// carry a request ID instead of a key. An acquire's ID is its owner, a number whose low bits are the slot's
// index; its release uses the bitwise complement.

// v3WaitMargin is how much earlier than requested a wait may time out in protocol 3.
const v3WaitMargin = 50 * time.Millisecond

// v3BadKey is the error code for a key that is invalid or denied.
const v3BadKey = 1

// keySetOf returns the key numbers of slot i's attempt in wire order, or nil unless the run uses key sets.
func (c *conn) keySetOf(i uint16) []uint32 {
	if c.sets == nil {
		return nil
	}
	return c.sets[int(i)*c.w.cfg.SetSize:][:c.w.cfg.SetSize]
}

// otherKeys is keySetOf without the first key, which is slot.key.
func (c *conn) otherKeys(i uint16) []uint32 {
	set := c.keySetOf(i)
	return set[min(1, len(set)):]
}

// sampleKeys picks distinct keys for slot i's attempt, sorts them by name, and returns the first.
func (c *conn) sampleKeys(i uint16) uint32 {
	w, set := c.w, c.keySetOf(i)
	if set == nil {
		return w.sampler.next(&w.random)
	}
	for n := range set {
		set[n] = w.sampler.next(&w.random)
		for slices.Contains(set[:n], set[n]) { // take the next unused key
			set[n] = (set[n] + 1) % w.names.count
		}
	}
	slices.SortFunc(set, func(a, b uint32) int {
		for a>>6 != b>>6 { // a name spells its number in base 64; find the first digit that differs
			a, b = a>>6, b>>6
		}
		return cmp.Compare(alphabet[a&63], alphabet[b&63])
	})
	return set[0]
}

// parse parses the reply at the front of b. It translates a reply of protocol 3 to protocol 1, and fills in
// key and token from the slot that the request ID names.
func (c *conn) parse(b []byte, r *reply) (n int, err error) {
	if !c.w.cfg.V3 {
		return c.w.names.parse(b, r)
	}
	var frame codec.V3Reply
	n, err = codec.ParseV3Reply(b, &frame)
	if n == 0 {
		return 0, err
	}
	*r = translateV3(&frame)
	if c.matchesMode(frame.Op) {
		c.fillFromSlot(r)
	}
	return n, nil
}

// translateV3 returns the reply of protocol 1 that corresponds to frame, with the attempt's owner but without its key.
func translateV3(frame *codec.V3Reply) reply {
	r := reply{codec.Reply{Op: frame.Op, Owner: frame.ID, Token: frame.Token}, unknownKey}
	switch frame.Op {
	case codec.OpAcquireSet:
		r.Op = codec.OpGranted
	case codec.OpReleaseSet:
		r.Op = codec.OpReleased
	case codec.OpMoved, codec.OpLeader:
		r.Text = fmt.Append(nil, "protocol 3 slot ", frame.Slot) // the leader's index in the address list
	case codec.OpError:
		r.Text = fmt.Append(nil, "code ", frame.Code)
		if frame.Code == v3BadKey {
			r.Text = fmt.Append(r.Text, "; ", deniedAdvice)
		}
	}
	if r.answersRelease() {
		r.Owner = ^r.Owner
	}
	return r
}

// matchesMode is false for the reply for a set in a run of single keys, and the reverse.
func (c *conn) matchesMode(op codec.Op) bool {
	switch op {
	case codec.OpGranted, codec.OpReleased:
		return c.sets == nil
	case codec.OpAcquireSet, codec.OpReleaseSet:
		return c.sets != nil
	}
	return true
}

// fillFromSlot copies the key, and for a release the token, from the slot of r's owner. Without such a slot, the key
// stays unknownKey, so that the reply is reported as unmatched.
func (c *conn) fillFromSlot(r *reply) {
	i := int(r.Owner & (1<<slotBits - 1))
	if i >= len(c.slots) || c.slots[i].owner != r.Owner {
		return
	}
	r.key = c.slots[i].key
	if r.answersRelease() {
		r.Token = c.slots[i].token
	}
}
