package codec

import (
	"bytes"
	"testing"
)

// This file has the two runners, checkRequests and checkReplies. Tables, random tests and fuzzing all give them a
// stream, and they compare a parser with the reference (reference_test.go) for every way in which the network could
// split that stream. The parsers keep no state, so a split only determines at which frame a parser starts, and how
// many bytes it sees. eachPrefix tries those pairs.

// checkRequests compares ParseRequest, and the server's Wire.Parse, with the reference.
func checkRequests(t testing.TB, stream []byte) {
	t.Helper()
	frames := refRead(stream, refRequestHeaders, refRequestFault)
	eachPrefix(stream, frames, func(part []byte, ref *refFrame) {
		want := needMore
		switch {
		case ref == nil:
		case ref.fault != "":
			want = malformed(ref.fault)
		default:
			want = frameOf(ref.end - ref.start)
		}
		// The parser must overwrite every field.
		request := Request{Op: 'x', Wait: 3, Lease: 3, Seconds: 3, ID: 3, Key: []byte("left over")}
		got := requestOutcome(ParseRequest(part, &request))
		if got != want {
			t.Fatalf("ParseRequest(%q) is %v, want %v", part, got, want)
		}
		if got.n > 0 {
			checkRequestFields(t, part[:got.n], request, ref)
		}
		checkWireAgrees(t, part, got, request)
	})
}

// checkRequestFields compares a parsed request with the reference, and checks that it is written as frame again.
func checkRequestFields(t testing.TB, frame []byte, got Request, ref *refFrame) {
	want := Request{Op: Op(ref.op), Key: ref.text}
	var written []byte
	switch ref.op {
	case 'A':
		want.Wait = ref.header[0]
		want.Lease = ref.header[1]
		want.ID = refNumber(ref.header[2:])
		written = AppendAcquire(nil, got.ID, got.Wait, got.Lease, got.Key)
	case 'R':
		want.ID = refNumber(ref.header)
		written = AppendRelease(nil, got.ID, string(got.Key))
	case 'K':
		want.ID = refNumber(ref.header[:8])
		want.Seconds = uint32(refNumber(ref.header[8:]))
		written = AppendExtend(nil, got.ID, got.Seconds, got.Key)
	case '\n':
		written = []byte{'\n'}
	default:
		t.Fatalf("checkRequestFields needs a case for the op %q", ref.op)
	}
	if diff := diffFields(got, want); diff != "" {
		t.Fatalf("ParseRequest(%q): %s", frame, diff)
	}
	if !bytes.Equal(written, frame) {
		t.Fatalf("the parsed request is written as %q, want %q", written, frame)
	}
	checkTextAliasesFrame(t, frame, got.Key)
}

// checkWireAgrees checks that Wire.Parse, which has a fast path of its own, reads part as ParseRequest did.
func checkWireAgrees(t testing.TB, part []byte, want outcome, request Request) {
	isHello := want.n > 0 && request.Op == OpRelease && request.ID == HelloToken
	if isHello {
		return // only Wire knows the extensions
	}
	command, got := parseAs(Protocol1, part)
	if got != want {
		t.Fatalf("Wire.Parse(%q) is %v, want %v", part, got, want)
	}
	if got.n == 0 {
		return
	}
	if diff := diffFields(command, commandOf(request)); diff != "" {
		t.Fatalf("Wire.Parse(%q): %s", part, diff)
	}
}

// commandOf returns the command that a request of protocol 1 stands for.
func commandOf(r Request) Command {
	c := Command{Keys: r.Key, FirstKey: uint8(len(r.Key)), ID: r.ID, Limit: 1}
	switch {
	case r.Op == OpAcquire:
		c.Verb = VerbAcquire
		c.WaitMillis = uint32(r.Wait) * 1000
		c.Seconds = uint32(r.Lease)
	case r.Op == OpRelease:
		c.Verb = VerbRelease
		c.Token = r.ID
	case r.Op == OpExtend && r.Seconds == 0:
		c.Verb = VerbMaxHold
	case r.Op == OpExtend:
		c.Verb = VerbExtend
		c.Token = r.ID
		c.Seconds = r.Seconds
	}
	return c
}

// checkReplies compares ParseReply with the reference.
func checkReplies(t testing.TB, stream []byte) {
	t.Helper()
	errorOf := map[string]error{"bad_op": ErrReplyOp, "line_too_long": ErrReplyTooLong, "token": ErrReplyToken, "key": ErrReplyKey}
	frames := refRead(stream, refReplyHeaders, refReplyFault)
	eachPrefix(stream, frames, func(part []byte, ref *refFrame) {
		want := needMore
		switch {
		case ref == nil:
		case ref.fault != "":
			want = malformed(errorOf[ref.fault])
		default:
			want = frameOf(ref.end - ref.start)
		}
		// The parser must overwrite every field.
		reply := Reply{Op: 'x', Token: 3, Owner: 3, Text: []byte("left over")}
		got := replyOutcome(ParseReply(part, &reply))
		if got != want {
			t.Fatalf("ParseReply(%q) is %v, want %v", part, got, want)
		}
		if got.n > 0 {
			checkReplyFields(t, part[:got.n], reply, ref)
		}
	})
}

// checkReplyFields compares a parsed reply with the reference, and checks that it is written as frame again.
func checkReplyFields(t testing.TB, frame []byte, got Reply, ref *refFrame) {
	want := Reply{Op: Op(ref.op), Text: ref.text}
	switch ref.op {
	case 'A':
		want.Token = refNumber(ref.header[:8])
		want.Owner = refNumber(ref.header[8:])
	case 'R', 'K', 'N':
		want.Token = refNumber(ref.header)
	case 'T', 'B':
		want.Owner = refNumber(ref.header)
	}
	if diff := diffFields(got, want); diff != "" {
		t.Fatalf("ParseReply(%q): %s", frame, diff)
	}
	written, ok := appendReply(nil, got)
	if ok && !bytes.Equal(written, frame) {
		t.Fatalf("the parsed reply is written as %q, want %q", written, frame)
	}
	checkTextAliasesFrame(t, frame, got.Text)
}

// appendReply appends r with the appender of its op. It returns false if no appender can write r, as for an error
// with an unknown reason.
func appendReply(dst []byte, r Reply) ([]byte, bool) {
	switch r.Op {
	case OpKeepAlive:
		return append(dst, '\n'), true
	case OpGranted:
		return AppendGranted(dst, r.Token, r.Owner, r.Text), true
	case OpTimeout:
		return AppendTimeout(dst, r.Owner, r.Text), true
	case OpBusy:
		return AppendBusy(dst, r.Owner, string(r.Text)), true
	case OpReleased:
		return AppendReleased(dst, r.Token, r.Text), true
	case OpExtended:
		return AppendExtended(dst, r.Token, r.Text), true
	case OpNotHeld:
		return AppendNotHeld(dst, r.Token, string(r.Text)), true
	case OpMoved:
		return AppendMoved(dst, string(r.Text)), true
	case OpLeader:
		return AppendLeader(dst, string(r.Text)), true
	case OpError:
		if reason, ok := ParseReason(r.Text); ok {
			return AppendError(dst, reason), true
		}
	}
	return dst, false
}

// eachPrefix calls try with the parts of stream that begin at a frame's first byte. frames is the reference's
// reading of stream. try gets the part's first frame, or nil if that is incomplete.
func eachPrefix(stream []byte, frames []refFrame, try func(part []byte, ref *refFrame)) {
	// No parser looks this far beyond a frame. Of the longer parts, only the longest is tried.
	const lookahead = MaxFrame + 8
	start := 0
	for _, frame := range frames {
		for end := frame.start; end <= min(len(stream), frame.end+lookahead); end++ {
			part := stream[frame.start:end:end]
			if end < frame.end {
				try(part, nil)
			} else {
				try(part, &frame)
			}
		}
		try(stream[frame.start:], &frame)
		if frame.fault != "" {
			return
		}
		start = frame.end
	}
	// What follows the last frame is incomplete.
	for end := start; end <= len(stream); end++ {
		try(stream[start:end:end], nil)
	}
}

// checkTextAliasesFrame checks that a parsed text is not a copy, and that appending to it cannot overwrite the
// input that follows.
func checkTextAliasesFrame(t testing.TB, frame, text []byte) {
	if len(text) == 0 {
		return
	}
	if &text[len(text)-1] != &frame[len(frame)-2] {
		t.Fatalf("the text of %q is stored elsewhere, want a slice of the input that ends before the newline", frame)
	}
	if cap(text) != len(text) {
		t.Fatalf("the text of %q has capacity %d, want its length, %d", frame, cap(text), len(text))
	}
}
