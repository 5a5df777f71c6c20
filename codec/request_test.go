package codec

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// requestCases says which requests of protocol 1 are legal (§1, §2), and why the others are refused.
func requestCases() []parseCase {
	cases := []parseCase{
		{"nothing", "", "need more"},
		{"keep-alive", "\n", "frame"},

		{"op of a reply", "T", "bad_op"},
		{"op in lower case", "a", "bad_op"},
		{"op CR", "\r\n", "bad_op"},
		{"op NUL", "\x00", "bad_op"},
		{"bad op in a line that is too long", "X" + letters(300), "bad_op"},

		// A header has a fixed size, and may contain any bytes.
		{"acquire op alone", "A", "need more"},
		{"acquire header", "A\x1e\x1e" + someID, "need more"},
		{"acquire header of newlines", "A\n\n" + newlineID, "need more"},
		{"acquire header of newlines and key", acquire('\n', '\n', newlineID, "k"), "frame"},
		{"release op alone", "R", "need more"},
		{"release header", "R" + someID, "need more"},
		{"release header of newlines", "R" + newlineID, "need more"},
		{"release header of newlines and key", release(newlineID, "k"), "frame"},
		{"owner 0", acquire(0, 1, zeroID, "k"), "frame"},
		{"owner of all ones", acquire(255, refMaxLease, "\xff\xff\xff\xff\xff\xff\xff\xff", "k"), "frame"},
		{"token 0", release(zeroID, "k"), "frame"},
		{"extend op alone", "K", "need more"},
		{"extend header", "K" + newlineID + "\n\n\n\n", "need more"},
		{"extend header of newlines and key", extend(newlineID, "\n\n\n\n", "k"), "frame"},
		{"extend by 1 s", extend(someID, "\x00\x00\x00\x01", "k"), "frame"},
		{"extend by the largest number", extend(someID, "\xff\xff\xff\xff", "k"), "frame"},
		{"extend by 0 s", extend(someID, "\x00\x00\x00\x00", "k"), "bad_lease"},
		{"extend by 0 s, of a bad key", extend(someID, "\x00\x00\x00\x00", ""), "bad_lease"},
		{"extend token 0", extend(zeroID, "\x00\x00\x00\x01", "k"), "frame"},
		{"ask for MAX_HOLD", extend(zeroID, "\x00\x00\x00\x00", "k"), "frame"},
		{"header of spaces", acquire(' ', ' ', "        ", "k"), "frame"},
		{"header that is not UTF-8", release("\xff\xfe\xc0\x80\xed\xa0\x80\xff", "k"), "frame"},

		{"wait 0", acquire(0, 30, someID, "k"), "frame"},
		{"wait 255", acquire(255, 30, someID, "k"), "frame"},

		// The lease is checked before the key, and both only when the frame is complete (§1.4).
		{"bad lease before bad key", acquire(0, 0, someID, ""), "bad_lease"},
		{"bad lease before bad UTF-8", acquire(0, refMaxLease+1, someID, "\xff"), "bad_lease"},
		{"bad lease is not reported before the frame is whole", "A\x00\x00" + someID + "k", "need more"},
		{"bad key is not reported before the frame is whole", "R" + someID + " \xff", "need more"},
	}
	for _, lease := range []int{0, 1, 2, 10, 249, 250, 251, 252, 254, 255} {
		want := "frame"
		if lease == 0 || lease > refMaxLease {
			want = "bad_lease"
		}
		cases = append(cases, parseCase{fmt.Sprint("lease ", lease), acquire(30, byte(lease), someID, "key"), want})
	}

	// A line may have 192 bytes before its '\n' (§1.2). Its key is then too long, so it is refused for a field.
	// The 193rd byte makes it line_too_long at once, whatever else is wrong. "So far" means that no '\n' has arrived.
	for _, op := range []struct{ name, head, fieldFault string }{
		{"acquire", "A\x1e\x1e" + someID, "bad_key"},
		{"acquire with bad lease", "A\x1e\x00" + someID, "bad_lease"},
		{"acquire of newlines", "A\n\n" + newlineID, "bad_key"},
		{"release", "R" + someID, "bad_key"},
		{"release of newlines", "R" + newlineID, "bad_key"},
		{"extend", "K" + someID + "\x00\x00\x01\x00", "bad_key"},
		{"extend by 0 s", "K" + newlineID + "\x00\x00\x00\x00", "bad_lease"},
	} {
		room := refMaxLine - len(op.head)
		cases = append(cases,
			parseCase{op.name + ", 191 bytes so far", op.head + letters(room-1), "need more"},
			parseCase{op.name + ", 192 bytes so far", op.head + letters(room), "need more"},
			parseCase{op.name + ", 191 bytes", op.head + letters(room-1) + "\n", op.fieldFault},
			parseCase{op.name + ", 192 bytes", op.head + letters(room) + "\n", op.fieldFault},
			parseCase{op.name + ", 193 bytes so far", op.head + letters(room+1), "line_too_long"},
			parseCase{op.name + ", 193 bytes", op.head + letters(room+1) + "\n", "line_too_long"},
			parseCase{op.name + ", 193 bytes of non-ASCII text", op.head + strings.Repeat("é", room/2+1), "line_too_long"},
			parseCase{op.name + ", far too long", op.head + letters(5000) + "\n", "line_too_long"},
		)
	}

	for _, key := range keyCases() {
		want := "frame"
		if !key.legal {
			want = "bad_key"
		}
		cases = append(cases,
			parseCase{"acquire, key " + key.name, acquire(30, 30, someID, key.key), want},
			parseCase{"acquire of newlines, key " + key.name, acquire('\n', '\n', newlineID, key.key), want},
			parseCase{"release, key " + key.name, release(someID, key.key), want},
			parseCase{"extend, key " + key.name, extend(someID, "\n\n\n\n", key.key), want})
	}
	return cases
}

// Each case has its stated outcome. It also matches the reference in every split: alone, after other frames,
// and between them.
func TestRequestOutcomes(t *testing.T) {
	others := "\n" + acquire(1, 1, newlineID, "before") + release(someID, "before")
	for _, c := range requestCases() {
		t.Run(c.name, func(t *testing.T) {
			got := requestOutcome(ParseRequest([]byte(c.in), new(Request)))
			if want := c.wantOutcome(); got != want {
				t.Errorf("ParseRequest(%q) is %v, want %v", c.in, got, want)
			}
			checkRequests(t, []byte(c.in))
			checkRequests(t, []byte(others+c.in))
			checkRequests(t, []byte(others+c.in+"\n"+others))
		})
	}
}

// Pipelined frames are read one by one, and none inherits a field from the one before.
func TestRequestFields(t *testing.T) {
	stream := []byte("A\x05\x07\x01\x02\x03\x04\x05\x06\x07\x08key\n" + "R\xff\x0a\x00\x00\x00\x00\x00\x02k\r\n" + "\n")
	var request Request
	for _, next := range []struct {
		name   string
		length int
		want   Request
	}{
		{"acquire", 15, Request{Op: OpAcquire, Wait: 5, Lease: 7, ID: 0x0102030405060708, Key: []byte("key")}},
		{"release", 12, Request{Op: OpRelease, ID: 0xff0a000000000002, Key: []byte("k\r")}},
		{"keep-alive", 1, Request{Op: OpKeepAlive}},
	} {
		if got, want := requestOutcome(ParseRequest(stream, &request)), frameOf(next.length); got != want {
			t.Fatalf("the %s is %v, want %v", next.name, got, want)
		}
		if diff := diffFields(request, next.want); diff != "" {
			t.Errorf("the %s's %s", next.name, diff)
		}
		stream = stream[next.length:]
	}
}

// An unknown op is refused as soon as its byte arrives (§1.4).
func TestRequestOpIsCheckedAtOnce(t *testing.T) {
	for value := range 256 {
		op := byte(value)
		want := malformed("bad_op")
		if _, known := refRequestHeaders[op]; known {
			want = needMore
		} else if op == '\n' {
			want = frameOf(1)
		}
		if got := requestOutcome(ParseRequest([]byte{op}, new(Request))); got != want {
			t.Errorf("the op %q alone is %v, want %v by refRequestHeaders in reference_test.go", op, got, want)
		}
	}
}

// The parser reads a key eight bytes at a time. It matches the reference for every byte value at every position
// of a key that is shorter than that, as long, or longer.
func TestRequestWithAnyByteInItsKey(t *testing.T) {
	for _, length := range []int{1, 8, 9} {
		for position := range length {
			for value := range 256 {
				key := []byte(letters(length))
				key[position] = byte(value)
				checkRequests(t, []byte(release(someID, string(key))+"\n"))
			}
		}
	}
}

// No '\n' in a header ends the frame, whichever of the header's bytes have that value.
func TestRequestWithNewlinesInItsHeader(t *testing.T) {
	const acquireHeader = "\x1e\x1e" + someID
	for mask := range 1 << len(acquireHeader) {
		header := []byte(acquireHeader)
		for i := range header {
			if mask&(1<<i) != 0 {
				header[i] = '\n'
			}
		}
		// A release's header is two bytes shorter, and an extend's two bytes longer. A keep-alive follows each frame.
		checkRequests(t, []byte("A"+string(header)+"key\n\n"))
		checkRequests(t, []byte("R"+string(header[2:])+"key\n\n"))
		checkRequests(t, []byte("K"+string(header)+"\n\nkey\n\n"))
	}
}

// The parser matches the reference on random streams.
func TestRequestsRandom(t *testing.T) {
	for seed := range uint64(300) {
		stream := randomRequests(rand.New(rand.NewPCG(seed, 1)))
		passed := t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { checkRequests(t, stream) })
		if !passed {
			return
		}
	}
}

// randomRequests returns a stream of up to 11 requests. Few are illegal, because parsing stops at the first such.
// In half of the streams, one byte is then overwritten.
func randomRequests(random *rand.Rand) []byte {
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	keys := keyCases()
	var stream []byte
	for range random.IntN(12) {
		drawn := keys[random.IntN(len(keys))]
		key := "legal"
		if drawn.legal || oneIn(8) {
			key = drawn.key
		}
		id := randomID(random)
		switch random.IntN(4) {
		case 0:
			stream = append(stream, byte(OpKeepAlive))
		case 1:
			lease := 1 + random.IntN(refMaxLease)
			if oneIn(30) {
				lease = random.IntN(256)
			}
			wait := random.IntN(256)
			stream = AppendAcquire(stream, id, byte(wait), byte(lease), key)
		case 2:
			stream = AppendRelease(stream, id, key)
		case 3:
			seconds := random.Uint32() >> random.IntN(33) // of any magnitude, including 0
			stream = AppendExtend(stream, id, seconds, key)
		}
	}
	if len(stream) > 0 && oneIn(2) {
		stream[random.IntN(len(stream))] = byte(random.IntN(256))
	}
	return stream
}

// FuzzRequests checks that the parser matches the reference on any stream.
func FuzzRequests(f *testing.F) {
	for _, c := range requestCases() {
		f.Add([]byte(c.in))
		f.Add([]byte(acquire(30, 30, newlineID, "before") + c.in + "\n"))
	}
	f.Fuzz(func(t *testing.T, stream []byte) {
		if len(stream) > 2048 {
			t.Skip("a longer stream is slow to check, and has no new cases")
		}
		checkRequests(t, stream)
	})
}
