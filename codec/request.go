package codec

import (
	"encoding/binary"
)

// Request is one frame from a client (§1). Fields that its op does not use are 0.
type Request struct {
	Op      Op
	Wait    uint8  // acquire: seconds; 0 never queues
	Lease   uint8  // acquire: seconds, MinLease..MaxLease
	Seconds uint32 // extend: the new lease, counted from now; 0 only with token 0
	ID      uint64 // acquire: the owner, a client-chosen ID; release, extend: the token
	Key     []byte // aliases the input that was parsed; nil for a keep-alive
}

// ParseRequest parses the frame at the front of b, a connection's unconsumed input. It has three outcomes:
//
//   - n > 0: r holds a valid frame of n bytes, including its '\n'. A keep-alive has n = 1 and only its Op set.
//   - n == 0 and ReasonNone: the frame is incomplete. Call again when more bytes have arrived. After EOF or a
//     timeout inside a frame, the caller reports bad_request (§1.6).
//   - any other reason: the frame is malformed. The server sends the reason and closes the connection (§6).
//
// The checks run in the order of §1.4, each as early as the protocol allows. r is valid only when n > 0.
func ParseRequest(b []byte, r *Request) (n int, reason Reason) { return parseRequest(b, r, false) }

// parseRequest parses a frame; wide says that an acquire has two bytes for its wait
// and two for its lease.
func parseRequest(b []byte, r *Request, wide bool) (n int, reason Reason) {
	if len(b) == 0 {
		return 0, ReasonNone
	}
	var head int
	switch Op(b[0]) {
	case OpAcquire:
		head = acquireHead
		if wide {
			head = wideAcquireHead
		}
		if len(b) <= head {
			return 0, ReasonNone
		}
		r.Wait, r.Lease = b[1], b[2]
		if wide {
			r.Wait, r.Lease = wideTimes(b)
		}
		r.Seconds, r.ID = 0, binary.BigEndian.Uint64(b[head-8:])
	case OpRelease:
		if len(b) <= releaseHead {
			return 0, ReasonNone
		}
		r.Wait = 0
		r.Lease = 0
		r.Seconds = 0
		r.ID = binary.BigEndian.Uint64(b[1:])
		head = releaseHead
	case OpExtend:
		if len(b) <= extendHead {
			return 0, ReasonNone
		}
		r.Wait = 0
		r.Lease = 0
		r.Seconds = binary.BigEndian.Uint32(b[9:])
		r.ID = binary.BigEndian.Uint64(b[1:])
		head = extendHead
	case OpKeepAlive:
		*r = Request{Op: OpKeepAlive}
		return 1, ReasonNone
	default:
		return 0, ReasonBadOp
	}
	text := b[head:min(len(b), MaxFrame+1)]
	// Plain ASCII is the fast path. scanRest validates other keys, and returns -1 without a '\n'.
	length, clean := plainPrefix(text), true
	if length == len(text) || text[length] != '\n' {
		length, clean = scanRest(text, length)
	}
	if length < 0 {
		if len(b) > MaxFrame {
			return 0, ReasonLineTooLong
		}
		return 0, ReasonNone
	}
	switch Op(b[0]) {
	case OpAcquire:
		if r.Lease < MinLease || r.Lease > MaxLease {
			return 0, ReasonBadLease
		}
	case OpExtend:
		if r.Seconds == 0 && r.ID != 0 {
			return 0, ReasonBadLease
		}
	}
	if !isKeyLength(length) || !clean {
		return 0, ReasonBadKey
	}
	r.Op = Op(b[0])
	end := head + length
	r.Key = b[head:end:end]
	return end + 1, ReasonNone
}

// AppendAcquire appends an acquire (§1) to dst. The wait and the lease are in seconds. The caller must
// validate the lease and the key ([CheckKey]).
func AppendAcquire[K ~string | ~[]byte](dst []byte, owner uint64, wait, lease uint8, key K) []byte {
	dst = append(dst, byte(OpAcquire), wait, lease)
	dst = binary.BigEndian.AppendUint64(dst, owner)
	dst = append(dst, key...)
	return append(dst, '\n')
}

// AppendExtend appends a lease extension (§4.6) to dst: the lease will expire the given seconds after the
// server reads the frame. Token 0 with 0 seconds queries MAX_HOLD. The caller must validate the key
// ([CheckKey]).
func AppendExtend[K ~string | ~[]byte](dst []byte, token uint64, seconds uint32, key K) []byte {
	dst = append(dst, byte(OpExtend))
	dst = binary.BigEndian.AppendUint64(dst, token)
	dst = binary.BigEndian.AppendUint32(dst, seconds)
	dst = append(dst, key...)
	return append(dst, '\n')
}

// AppendRelease appends a release (§1) to dst. The caller must validate the key ([CheckKey]).
func AppendRelease[K ~string | ~[]byte](dst []byte, token uint64, key K) []byte {
	return appendIDFrame(dst, OpRelease, token, key)
}
