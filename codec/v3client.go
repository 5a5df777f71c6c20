package codec

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// This file has the client's side of protocol 3, the Rust client's protocol (docs/reference/protocol-3.md), for the
// load generator and tests. keys is one key, or a key set: several, separated by spaces.

// AppendV3Acquire appends an acquire. wait and lease are in seconds.
func AppendV3Acquire(dst []byte, id uint64, wait, lease uint8, keys []byte) []byte {
	return appendV3Request(dst, OpAcquire, OpAcquireSet, id, []byte{wait, lease}, keys)
}

// AppendV3Release appends a release.
func AppendV3Release(dst []byte, id, token uint64, keys []byte) []byte {
	var fields [8]byte
	binary.BigEndian.PutUint64(fields[:], token)
	return appendV3Request(dst, OpRelease, OpReleaseSet, id, fields[:], keys)
}

// appendV3Request appends a frame with keyOp for a single key, or with setOp, a count and length-prefixed keys
// for a set.
func appendV3Request(dst []byte, keyOp, setOp Op, id uint64, fields, keys []byte) []byte {
	count := 1 + bytes.Count(keys, []byte{' '})
	if count == 1 {
		return append(append(appendV3Head(dst, keyOp, len(fields)+len(keys), id), fields...), keys...)
	}
	// Length bytes replace the spaces; the 2 is the count and one more length.
	dst = append(append(appendV3Head(dst, setOp, len(fields)+2+len(keys), id), fields...), uint8(count))
	for key := []byte(nil); len(keys) > 0; {
		key, keys = CutKey(keys)
		dst = append(append(dst, uint8(len(key))), key...)
	}
	return dst
}

// V3Reply is a frame from a server of protocol 3.
type V3Reply struct {
	Op    Op
	ID    uint64 // the request's ID; 0 for OpLeader
	Token uint64 // set in a grant
	Slot  uint8  // OpMoved, OpLeader: the leader's index in the client's address list
	Code  uint8  // OpError: an index into v3Errors
}

// ErrReplyLength says that a reply of protocol 3 does not have the length of its op.
var ErrReplyLength = errors.New("codec: reply with a wrong length")

// ParseV3Reply is [ParseReply] for protocol 3.
func ParseV3Reply(b []byte, r *V3Reply) (n int, err error) {
	if len(b) < v3Head {
		return 0, nil
	}
	*r = V3Reply{Op: Op(b[0])}
	var length int // the body has id(8), except in OpLeader, then any token(8), slot(1) or code(1)
	switch r.Op {
	case OpGranted, OpAcquireSet: // a set's answer has the request's op
		length = 16
	case OpReleased, OpReleaseSet, OpTimeout, OpBusy, OpNotHeld, OpIndeterminate:
		length = 8
	case OpMoved, OpError:
		length = 9
	case OpLeader:
		length = 1
	default:
		return 0, ErrReplyOp
	}
	if int(binary.BigEndian.Uint16(b[1:])) != length {
		return 0, ErrReplyLength
	}
	n = v3Head + length
	if len(b) < n {
		return 0, nil
	}
	if r.Op != OpLeader {
		r.ID = binary.BigEndian.Uint64(b[v3Head:])
	}
	switch r.Op {
	case OpGranted, OpAcquireSet:
		r.Token = binary.BigEndian.Uint64(b[n-8:])
		if r.Token == 0 {
			return 0, ErrReplyToken
		}
	case OpMoved, OpLeader:
		r.Slot = b[n-1]
	case OpError:
		r.Code = b[n-1]
	}
	return n, nil
}
