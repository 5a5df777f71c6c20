package codec

// This file has the reference: a second parser of protocol 1, with which runner_test.go compares the real ones.
// It reads a stream one byte at a time, as §1 and §2 describe it, and shares no code or constant with them. It is
// slow, and simple enough to check by eye.

// refFrame is one frame as the reference reads it.
type refFrame struct {
	// stream[start:end] is the frame. A malformed frame ends with the byte that reveals its fault.
	start, end int

	fault  string // fault is why the frame is malformed, or "".
	op     byte
	header []byte
	text   []byte // text is nil if the frame has none, as in a keep-alive.
}

// Limits of §1.2 and §2.
const (
	refMaxLine  = 192 // bytes before a frame's '\n'
	refMaxKey   = 128 // bytes
	refMaxLease = 250 // seconds
)

// Limits of the extensions and of protocol 3. The reference reads neither, but their tests pin these values.
const (
	refMaxSetKeys = 16
	refMaxName    = 96 // bytes
)

// The size of the header that follows each op, from the table of §1.
var (
	refRequestHeaders = map[byte]int{'A': 10, 'R': 8, 'K': 12}
	refReplyHeaders   = map[byte]int{'A': 16, 'T': 8, 'B': 8, 'R': 8, 'K': 8, 'N': 8, 'M': 0, 'L': 0, 'E': 0}
)

// refRead returns the frames of a stream. It stops after a malformed frame, and omits an incomplete one.
// fieldFault says what is wrong with the fields of a complete frame, or returns "".
func refRead(stream []byte, headerSizes map[byte]int, fieldFault func(refFrame) string) []refFrame {
	const (
		atOp = iota
		inHeader
		inText
	)
	var frames []refFrame
	var frame refFrame
	state := atOp
	for i, c := range stream {
		complete := false
		switch state {
		case atOp:
			frame = refFrame{start: i, op: c}
			headerSize, known := headerSizes[c]
			switch {
			case c == '\n':
				complete = true
			case !known:
				frame.fault = "bad_op"
			case headerSize == 0:
				frame.text = []byte{}
				state = inText
			default:
				state = inHeader
			}
		case inHeader:
			frame.header = append(frame.header, c)
			if len(frame.header) == headerSizes[frame.op] {
				state = inText
			}
		case inText:
			if c == '\n' {
				complete = true
				frame.fault = fieldFault(frame)
				break
			}
			frame.text = append(frame.text, c)
			if 1+len(frame.header)+len(frame.text) > refMaxLine {
				frame.fault = "line_too_long"
			}
		}
		if complete || frame.fault != "" {
			frame.end = i + 1
			frames = append(frames, frame)
			state = atOp
		}
		if frame.fault != "" {
			break
		}
	}
	return frames
}

func refRequestFault(f refFrame) string {
	switch f.op {
	case 'A':
		if lease := f.header[1]; lease == 0 || lease > refMaxLease {
			return "bad_lease"
		}
	case 'K':
		token, seconds := refNumber(f.header[:8]), refNumber(f.header[8:])
		if seconds == 0 && token != 0 { // with token 0, it is the query for MAX_HOLD
			return "bad_lease"
		}
	}
	if !refKey(f.text) {
		return "bad_key"
	}
	return ""
}

func refReplyFault(f refFrame) string {
	if f.op == 'A' && refNumber(f.header[:8]) == 0 { // a grant with token 0
		return "token"
	}
	hasKey := len(f.header) > 0 // the text of a notice is not a key
	if hasKey && !refKey(f.text) {
		return "key"
	}
	return ""
}

// refNumber decodes a big-endian number.
func refNumber(b []byte) uint64 {
	var n uint64
	for _, c := range b {
		n = n*256 + uint64(c)
	}
	return n
}

// refKey reports whether text is a legal key.
func refKey(text []byte) bool {
	for _, c := range text {
		if c == ' ' || c == '\n' {
			return false
		}
	}
	return 1 <= len(text) && len(text) <= refMaxKey && refUTF8(text)
}

// refUTF8 follows table 3-7 of the Unicode standard, well-formed UTF-8.
func refUTF8(text []byte) bool {
	// The current character lacks `missing` continuation bytes, and the next must be in low..high.
	missing, low, high := 0, byte(0x80), byte(0xBF)
	for _, c := range text {
		if missing > 0 {
			if c < low || c > high {
				return false
			}
			missing, low, high = missing-1, 0x80, 0xBF
			continue
		}
		switch {
		case c <= 0x7F:
		case 0xC2 <= c && c <= 0xDF:
			missing = 1
		case c == 0xE0:
			missing, low = 2, 0xA0
		case c == 0xED:
			missing, high = 2, 0x9F
		case 0xE1 <= c && c <= 0xEF:
			missing = 2
		case c == 0xF0:
			missing, low = 3, 0x90
		case 0xF1 <= c && c <= 0xF3:
			missing = 3
		case c == 0xF4:
			missing, high = 3, 0x8F
		default:
			return false
		}
	}
	return missing == 0
}
