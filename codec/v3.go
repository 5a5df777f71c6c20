package codec

import (
	"bytes"
	"encoding/binary"
)

// This file has the server's side of protocol 3, which the Rust client speaks. A frame is an op, a two-byte
// body length, and a body that starts with an 8-byte request ID (except in OpLeader). A slot is a node's index
// in the client's address list.

// Ops that only protocol 3 has (docs/reference/protocol-3.md).
const (
	OpAcquireSet    Op = 'S'
	OpReleaseSet    Op = 'G'
	OpIndeterminate Op = 'I'
)

const (
	NoSlot     = 255 // the slot of a single node, and of a leader that is not known
	MaxV3Frame = v3Head + v3MaxBody

	v3Head    = 1 + 2                             // op(1) length(2)
	v3MaxBody = 8 + 8 + 1 + MaxSetKeys*(1+MaxKey) // the release of the largest key set

	// v3WaitMarginMillis is how much earlier than requested a wait times out. The Rust client drops the whole
	// connection unless the reply has arrived by the end of the wait.
	v3WaitMarginMillis = 50
)

// v3Errors maps the code of an OpError reply to its status.
var v3Errors = [...]Status{
	1: StatusBadKey, 2: StatusBadLease, 3: StatusNotActive, 4: StatusNoLeader, 5: StatusBadKeySet, 6: StatusOtherKeys, 7: StatusBadToken,
}

// parseV3 is Wire.Parse for protocol 3. It stores the op in c.Tag, because a successful reply repeats it.
func parseV3(b []byte, c *Command, scratch *[]byte) (n int, reason Reason) {
	op := Op(b[0])
	var fixed int // bytes of the body before the key or the key list
	switch op {
	case OpAcquire:
		fixed = 10 // id(8) wait(1) lease(1)
	case OpAcquireSet:
		fixed = 11 // and count(1)
	case OpRelease:
		fixed = 16 // id(8) token(8)
	case OpReleaseSet:
		fixed = 17 // and count(1)
	default:
		return 0, ReasonBadOp
	}
	if len(b) < v3Head {
		return 0, ReasonNone
	}
	length := int(binary.BigEndian.Uint16(b[1:]))
	n = v3Head + length
	switch {
	case length > v3MaxBody:
		return 0, ReasonLineTooLong
	case length < fixed:
		return 0, ReasonBadRequest
	case len(b) < n:
		return 0, ReasonNone
	}
	body := b[v3Head:n:n]
	*c = Command{}
	c.ID = binary.BigEndian.Uint64(body)
	c.Tag = uint8(op)
	c.Limit = 1
	c.TellOtherKeys = true
	if c.ID == 0 {
		return 0, ReasonBadRequest
	}
	if op == OpAcquire || op == OpAcquireSet {
		c.Verb, c.Seconds = VerbAcquire, uint32(body[9])
		if body[8] > 0 {
			c.WaitMillis = uint32(body[8])*1000 - v3WaitMarginMillis
		}
		if c.Seconds < MinLease || c.Seconds > MaxLease {
			c.invalidate(StatusBadLease)
		}
	} else {
		c.Verb, c.Token = VerbRelease, binary.BigEndian.Uint64(body[8:])
		if c.Token == 0 {
			c.invalidate(StatusBadToken)
		}
	}
	switch text := body[fixed:]; {
	case c.Verb == VerbInvalid:
	case op == OpAcquireSet || op == OpReleaseSet:
		c.parseKeyList(int(body[fixed-1]), text, scratch)
	case checkV3Key(text):
		c.Keys, c.FirstKey = text, uint8(len(text))
	default:
		c.invalidate(StatusBadKey)
	}
	return n, ReasonNone
}

func (c *Command) invalidate(fault Status) { c.Verb, c.Fault = VerbInvalid, fault }

// parseKeyList copies count length-prefixed keys to scratch as a key set (joined by spaces), and sets c.Keys.
// Errors take precedence in this order: malformed list, invalid key, keys not ascending.
func (c *Command) parseKeyList(count int, list []byte, scratch *[]byte) {
	start := len(*scratch)
	found := 0
	legal := true
	ascending := true
	var last []byte
	rest := list
	for ; len(rest) > 0 && len(rest) > int(rest[0]); found++ {
		key := rest[1 : 1+int(rest[0])]
		legal = legal && checkV3Key(key)
		ascending = ascending && bytes.Compare(last, key) < 0
		*scratch = append(append(*scratch, ' '), key...)
		last, rest = key, rest[1+len(key):]
	}
	matchesCount := found == count && len(rest) == 0
	switch {
	case count < 1 || count > MaxSetKeys || !matchesCount:
		c.invalidate(StatusBadKeySet)
	case !legal:
		c.invalidate(StatusBadKey)
	case !ascending:
		c.invalidate(StatusBadKeySet)
	default:
		c.Keys, c.FirstKey = (*scratch)[start+1:], list[0]
	}
}

// checkV3Key is CheckKey, but also refuses '\r'.
func checkV3Key(key []byte) bool {
	if !isKeyLength(len(key)) {
		return false
	}
	rest := key[plainPrefix(key):]
	if len(rest) == 0 {
		return true
	}
	return isValidKeyText(rest) && bytes.IndexByte(rest, '\r') < 0
}

func appendV3Result(dst []byte, r *Result) []byte {
	switch r.Status {
	case StatusGranted:
		return binary.BigEndian.AppendUint64(appendV3Head(dst, Op(r.Tag), 8, r.ID), r.Token)
	case StatusReleased:
		return appendV3Head(dst, Op(r.Tag), 0, r.ID)
	case StatusTimedOut, StatusUnavailable:
		return appendV3Head(dst, OpTimeout, 0, r.ID)
	case StatusBusy:
		return appendV3Head(dst, OpBusy, 0, r.ID)
	case StatusNotHeld:
		return appendV3Head(dst, OpNotHeld, 0, r.ID)
	case StatusIndeterminate:
		return appendV3Head(dst, OpIndeterminate, 0, r.ID)
	case StatusMoved:
		return append(appendV3Head(dst, OpMoved, 1, r.ID), r.Slot)
	}
	// The remaining statuses are errors. One that is not in v3Errors is a bug of the caller, and panics here.
	code := 1
	for v3Errors[code] != r.Status {
		code++
	}
	return append(appendV3Head(dst, OpError, 1, r.ID), uint8(code))
}

// appendV3Head appends the op, length and id of a frame. more is how many bytes follow the id.
func appendV3Head(dst []byte, op Op, more int, id uint64) []byte {
	length := 8 + more
	return binary.BigEndian.AppendUint64(append(dst, byte(op), byte(length>>8), byte(length)), id)
}
