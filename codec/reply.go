package codec

import (
	"encoding/binary"
	"errors"
)

// Reply is one frame from the server (docs/reference/protocol.md §1).
type Reply struct {
	Op    Op
	Token uint64 // set in a grant, and in the reply to a release, an extend or a hello; see also Reply2
	Owner uint64 // the acquire's ID, in the reply to an acquire or a cancel; see also Reply2
	Text  []byte // the key; the address of OpMoved and OpLeader; the reason of OpError. Aliases the input.
}

// Errors of ParseReply. All are fatal for the connection, because the rest of the stream cannot be trusted.
var (
	ErrReplyOp      = errors.New("codec: reply with an unknown op")
	ErrReplyTooLong = errors.New("codec: reply longer than 192 bytes")
	ErrReplyKey     = errors.New("codec: reply about an illegal key")
	ErrReplyToken   = errors.New("codec: grant with token 0")
)

// ParseReply parses the frame at the front of b, the unconsumed input from a server. Like [ParseRequest] it
// has three outcomes: n > 0 and r holds a frame of n bytes, including its '\n'; n == 0 and no error, if the
// frame is incomplete; or one of the errors above. r is valid only when n > 0. The texts of OpMoved, OpLeader
// and OpError are not validated; see [ParseReason].
func ParseReply(b []byte, r *Reply) (n int, err error) {
	if len(b) == 0 {
		return 0, nil
	}
	op := Op(b[0])
	if op == OpKeepAlive {
		*r = Reply{Op: OpKeepAlive}
		return 1, nil
	}
	var head int // bytes before the text
	switch op {
	case OpGranted:
		head = grantedHead
	case OpTimeout, OpBusy, OpReleased, OpExtended, OpNotHeld:
		head = answerHead
	case OpMoved, OpLeader, OpError:
		head = noticeHead
	default:
		return 0, ErrReplyOp
	}
	if len(b) <= head {
		return 0, nil
	}
	text := b[head:min(len(b), MaxFrame+1)]
	length, clean := plainPrefix(text), true // clean: only legal key characters
	if length == len(text) || text[length] != '\n' {
		length, clean = scanRest(text, length)
	}
	if length < 0 {
		if len(b) > MaxFrame {
			return 0, ErrReplyTooLong
		}
		return 0, nil
	}
	r.Op = op
	r.Token = 0
	r.Owner = 0
	switch op {
	case OpGranted:
		r.Token, r.Owner = binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:])
		if r.Token == 0 {
			return 0, ErrReplyToken
		}
	case OpTimeout, OpBusy:
		r.Owner = binary.BigEndian.Uint64(b[1:])
	case OpReleased, OpExtended, OpNotHeld:
		r.Token = binary.BigEndian.Uint64(b[1:])
	}
	if head != noticeHead && (!isKeyLength(length) || !clean) {
		return 0, ErrReplyKey
	}
	end := head + length
	r.Text = b[head:end:end]
	return end + 1, nil
}

// AppendGranted appends the reply that grants key with token (at least 1). owner identifies the acquire (§3).
func AppendGranted[K ~string | ~[]byte](dst []byte, token, owner uint64, key K) []byte {
	dst = append(dst, byte(OpGranted))
	dst = binary.BigEndian.AppendUint64(dst, token)
	dst = binary.BigEndian.AppendUint64(dst, owner)
	dst = append(dst, key...)
	return append(dst, '\n')
}

// AppendTimeout appends the reply that the acquire identified by owner timed out (§3).
func AppendTimeout[K ~string | ~[]byte](dst []byte, owner uint64, key K) []byte {
	return appendIDFrame(dst, OpTimeout, owner, key)
}

// AppendBusy appends the reply that a server limit (§7) refused the acquire identified by owner.
func AppendBusy[K ~string | ~[]byte](dst []byte, owner uint64, key K) []byte {
	return appendIDFrame(dst, OpBusy, owner, key)
}

// AppendReleased appends the reply to a successful release (§4).
func AppendReleased[K ~string | ~[]byte](dst []byte, token uint64, key K) []byte {
	return appendIDFrame(dst, OpReleased, token, key)
}

// AppendExtended appends the reply to a successful lease extension. In the reply to a MAX_HOLD query, token
// carries MAX_HOLD in seconds (§4.6).
func AppendExtended[K ~string | ~[]byte](dst []byte, token uint64, key K) []byte {
	return appendIDFrame(dst, OpExtended, token, key)
}

// AppendNotHeld appends the reply that token does not hold key, or that its lease was not extended (§4).
func AppendNotHeld[K ~string | ~[]byte](dst []byte, token uint64, key K) []byte {
	return appendIDFrame(dst, OpNotHeld, token, key)
}

// AppendMoved appends a redirect to the leader's client address, host:port. It tells the client that its
// unanswered requests were not executed (§9).
func AppendMoved(dst []byte, addr string) []byte {
	return appendNotice(dst, OpMoved, addr)
}

// AppendLeader appends a notice of the leader's client address, host:port (§9). It answers no request.
func AppendLeader(dst []byte, addr string) []byte {
	return appendNotice(dst, OpLeader, addr)
}

// AppendError appends the error frame that precedes closing a connection (§6). It panics if reason is
// ReasonNone or undefined.
func AppendError(dst []byte, reason Reason) []byte {
	if reason == ReasonNone {
		panic("codec: AppendError with no reason")
	}
	return appendNotice(dst, OpError, reasonWords[reason])
}

// appendIDFrame appends a frame that consists of an op, an 8-byte token or owner, and a key.
func appendIDFrame[K ~string | ~[]byte](dst []byte, op Op, id uint64, key K) []byte {
	dst = append(dst, byte(op))
	dst = binary.BigEndian.AppendUint64(dst, id)
	dst = append(dst, key...)
	return append(dst, '\n')
}

// appendNotice appends a frame that consists of an op and a text.
func appendNotice(dst []byte, op Op, text string) []byte {
	dst = append(dst, byte(op))
	dst = append(dst, text...)
	return append(dst, '\n')
}
