package codec

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// replyCases says which replies of protocol 1 a client accepts (§1), and why it refuses the others.
func replyCases() []parseCase {
	cases := []parseCase{
		{"nothing", "", "need more"},
		{"keep-alive", "\n", "frame"},
		{"unknown op", "X", ErrReplyOp},
		{"op in lower case", "e", ErrReplyOp},

		{"granted op alone", "A", "need more"},
		{"granted header", "A" + someID + someID, "need more"},
		{"granted header of newlines", "A" + newlineID + newlineID, "need more"},
		{"granted header of newlines and key", "A" + newlineID + newlineID + "k\n", "frame"},
		{"granted with token 0", "A" + zeroID + someID + "k\n", ErrReplyToken},
		{"granted with token 0 and a bad key", "A" + zeroID + someID + "\n", ErrReplyToken},
		{"granted with token 1", "A" + zeroID[:7] + "\x01" + someID + "k\n", "frame"},
		{"granted with owner 0", "A" + someID + zeroID + "k\n", "frame"},
		{"granted with token 0 is not reported before it is whole", "A" + zeroID + someID + "k", "need more"},
		{"not held with token 0", "N" + zeroID + "k\n", "frame"},
		{"timeout for owner 0", "T" + zeroID + "k\n", "frame"},

		// The text of a notice is not validated.
		{"moved", "M127.0.0.1:5225\n", "frame"},
		{"moved without an address", "M\n", "frame"},
		{"moved op alone", "M", "need more"},
		{"leader", "L[::1]:5225\n", "frame"},
		{"error", "Ebad_key\n", "frame"},
		{"error with an unknown reason", "Esomething else\n", "frame"},
		{"error not whole", "Ebad_key", "need more"},
		{"error that is not text", "E\xff\xfe\n", "frame"},
	}

	// A reply about a key has a header after its op. A notice has only a text.
	keyHeads := []string{"A" + someID + newlineID, "T" + newlineID, "B" + someID, "R" + newlineID, "K" + newlineID, "N" + someID}
	for _, head := range keyHeads {
		cases = append(cases, longReplyCases(head, ErrReplyKey)...)
		for _, key := range keyCases() {
			c := parseCase{head[:1] + ", key " + key.name, head + key.key + "\n", "frame"}
			if !key.legal {
				c.want = ErrReplyKey
			}
			cases = append(cases, c)
		}
	}
	for _, noticeOp := range []string{"M", "L", "E"} {
		cases = append(cases, longReplyCases(noticeOp, "frame")...)
	}
	return cases
}

// longReplyCases returns replies that begin with head, around the limit of 192 bytes before the '\n' (§1.2).
// withinLimit is wanted of the complete ones that fit. "So far" means that no '\n' has arrived.
func longReplyCases(head string, withinLimit any) []parseCase {
	op := head[:1]
	room := refMaxLine - len(head)
	return []parseCase{
		{op + ", 191 bytes", head + letters(room-1) + "\n", withinLimit},
		{op + ", 192 bytes so far", head + letters(room), "need more"},
		{op + ", 192 bytes", head + letters(room) + "\n", withinLimit},
		{op + ", 193 bytes so far", head + letters(room+1), ErrReplyTooLong},
		{op + ", 193 bytes", head + letters(room+1) + "\n", ErrReplyTooLong},
		{op + ", 194 bytes of non-ASCII text", head + strings.Repeat("é", refMaxLine/2+1), ErrReplyTooLong},
	}
}

// Each case has its stated outcome. It also matches the reference in every split: alone, after other frames,
// and between them.
func TestReplyOutcomes(t *testing.T) {
	others := "Ebad_op\n" + "A" + someID + newlineID + "before\n" + "N" + newlineID + "before\n"
	for _, c := range replyCases() {
		t.Run(c.name, func(t *testing.T) {
			got := replyOutcome(ParseReply([]byte(c.in), new(Reply)))
			if want := c.wantOutcome(); got != want {
				t.Errorf("ParseReply(%q) is %v, want %v", c.in, got, want)
			}
			checkReplies(t, []byte(c.in))
			checkReplies(t, []byte(others+c.in))
			checkReplies(t, []byte(others+c.in+others))
		})
	}
}

// An unknown op is refused as soon as its byte arrives.
func TestReplyOpIsCheckedAtOnce(t *testing.T) {
	for value := range 256 {
		op := byte(value)
		want := malformed(ErrReplyOp)
		if _, known := refReplyHeaders[op]; known {
			want = needMore
		} else if op == '\n' {
			want = frameOf(1)
		}
		if got := replyOutcome(ParseReply([]byte{op}, new(Reply))); got != want {
			t.Errorf("the op %q alone is %v, want %v by refReplyHeaders in reference_test.go", op, got, want)
		}
	}
}

// Each appender writes the bytes of §1, and keeps what the buffer already has, whether or not it must grow.
func TestAppendersWriteTheSpecifiedBytes(t *testing.T) {
	const id, other = 0x0102030405060708, 0xfffefdfcfb0a0001
	const idBytes, otherBytes = "\x01\x02\x03\x04\x05\x06\x07\x08", "\xff\xfe\xfd\xfc\xfb\x0a\x00\x01"
	for _, c := range []struct {
		name     string
		appendTo func(dst []byte) []byte
		want     string
	}{
		{"acquire", func(dst []byte) []byte { return AppendAcquire(dst, id, 0, 250, "key") }, "A\x00\xfa" + idBytes + "key\n"},
		{"release", func(dst []byte) []byte { return AppendRelease(dst, other, "key") }, "R" + otherBytes + "key\n"},
		{"extend", func(dst []byte) []byte { return AppendExtend(dst, id, 0x0a0b0c0d, "key") }, "K" + idBytes + "\x0a\x0b\x0c\x0dkey\n"},
		{"extended", func(dst []byte) []byte { return AppendExtended(dst, id, "key") }, "K" + idBytes + "key\n"},
		{"granted", func(dst []byte) []byte { return AppendGranted(dst, id, other, "key") }, "A" + idBytes + otherBytes + "key\n"},
		{"timeout", func(dst []byte) []byte { return AppendTimeout(dst, other, "key") }, "T" + otherBytes + "key\n"},
		{"busy", func(dst []byte) []byte { return AppendBusy(dst, id, "key") }, "B" + idBytes + "key\n"},
		{"released", func(dst []byte) []byte { return AppendReleased(dst, id, "key") }, "R" + idBytes + "key\n"},
		{"not held", func(dst []byte) []byte { return AppendNotHeld(dst, 0, "key") }, "N\x00\x00\x00\x00\x00\x00\x00\x00key\n"},
		{"moved", func(dst []byte) []byte { return AppendMoved(dst, "host:5225") }, "Mhost:5225\n"},
		{"leader", func(dst []byte) []byte { return AppendLeader(dst, "host:5225") }, "Lhost:5225\n"},
		{"error", func(dst []byte) []byte { return AppendError(dst, ReasonLineTooLong) }, "Eline_too_long\n"},
	} {
		if got := string(c.appendTo(nil)); got != c.want {
			t.Errorf("the %s frame is %q, want %q", c.name, got, c.want)
		}
		const old = "old"
		for room := range len(c.want) + 2 {
			dst := append(make([]byte, 0, len(old)+room), old...)
			if got := string(c.appendTo(dst)); got != old+c.want {
				t.Errorf("%s, with room for %d bytes: the buffer is %q, want %q", c.name, room, got, old+c.want)
			}
		}
	}
}

// replyOpBytes has the op of every reply of protocol 1.
const replyOpBytes = "ATBRKNMLE"

// checkRoundTrip writes a reply with those of the fields that its op has, and parses it. A legal reply must come
// back unchanged, and one with an illegal text must be refused.
func checkRoundTrip(t testing.TB, op byte, token, owner uint64, text []byte) {
	t.Helper()
	sent := Reply{Op: Op(op), Text: append([]byte{}, text...)} // an empty text is parsed as empty, not as nil
	hasKey := true
	switch sent.Op {
	case OpGranted:
		sent.Token = max(token, 1)
		sent.Owner = owner
	case OpTimeout, OpBusy:
		sent.Owner = owner
	case OpReleased, OpExtended, OpNotHeld:
		sent.Token = token
	case OpKeepAlive:
		sent.Text = nil
		hasKey = false
	default:
		hasKey = false
	}
	frame, ok := appendReply(nil, sent)
	if !ok || bytes.IndexByte(text, '\n') >= 0 {
		return // no single frame has these fields
	}
	want := frameOf(len(frame))
	switch {
	case len(frame) > MaxFrame+1:
		want = malformed(ErrReplyTooLong)
	case hasKey && !refKey(text):
		want = malformed(ErrReplyKey)
	}
	var received Reply
	if got := replyOutcome(ParseReply(append(frame, "Nwhat follows"...), &received)); got != want {
		t.Fatalf("the reply %q is %v, want %v", frame, got, want)
	}
	if want.fault != nil {
		return
	}
	if diff := diffFields(received, sent); diff != "" {
		t.Fatalf("ParseReply(%q): %s", frame, diff)
	}
}

func TestReplyRoundTripRandom(t *testing.T) {
	keys := keyCases()
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 2))
		op := replyOpBytes[random.IntN(len(replyOpBytes))]
		text := keys[random.IntN(len(keys))].key
		if op == 'E' {
			text = Reason(1 + random.IntN(8)).String() // one of the eight reasons
		}
		token := randomID(random)
		owner := randomID(random)
		passed := t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { checkRoundTrip(t, op, token, owner, []byte(text)) })
		if !passed {
			return
		}
	}
}

func FuzzReplyRoundTrip(f *testing.F) {
	for i, key := range keyCases() {
		f.Add(replyOpBytes[i%len(replyOpBytes)], uint64(1), uint64(allNewlines), []byte(key.key))
	}
	f.Add(byte('E'), uint64(0), uint64(0), []byte("not_active"))
	f.Add(byte(OpKeepAlive), uint64(0), uint64(0), []byte("ignored"))
	f.Fuzz(func(t *testing.T, op byte, token, owner uint64, text []byte) {
		checkRoundTrip(t, op, token, owner, text)
	})
}

// FuzzReplies checks that the parser matches the reference on any stream.
func FuzzReplies(f *testing.F) {
	for _, c := range replyCases() {
		f.Add([]byte(c.in))
		f.Add([]byte("Ebad_op\n" + c.in + "\n"))
	}
	f.Fuzz(func(t *testing.T, stream []byte) {
		if len(stream) > 2048 {
			t.Skip("a longer stream is slow to check, and has no new cases")
		}
		checkReplies(t, stream)
	})
}
