package auth

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

const testNonce = "aZ09-_xy"

// refMaxLine is the most bytes that a line of the handshake may have, with its '\n' (§8.4).
const refMaxLine = 256

// testSecrets are the secrets that the server accepts in most tests.
var testSecrets = [][]byte{
	[]byte("first"),
	[]byte("second, longer than one block of SHA-256: " + strings.Repeat("s", 64)),
	[]byte("\x00third"),
}

// newTestHandshake returns the state of a server that has greeted its client with testNonce.
func newTestHandshake() *Handshake {
	return &Handshake{Nonce: [NonceSize]byte([]byte(testNonce))}
}

// refHandshake is the reference for Handshake.Step. It reads a client's stream one byte at a time, and returns the
// verdict and how many bytes it needed for that. The server accepts the given digests.
func refHandshake(stream []byte, digests []string) (needed int, v Verdict) {
	line := ""
	for i, c := range stream {
		if c == '\n' {
			if slices.Contains(digests, line) {
				return i + 1, Accepted
			}
			return i + 1, Denied
		}
		line += string([]byte{c})
		if len(line) == refMaxLine {
			return i + 1, TooLong
		}
	}
	return 0, NeedMore
}

// checkHandshake compares Step with the reference on each prefix of a client's stream, and so for every way in
// which the network could split it.
func checkHandshake(t testing.TB, stream []byte, serverSecrets [][]byte) {
	t.Helper()
	secrets := mustSecrets(t, serverSecrets...)
	var digests []string
	for _, secret := range serverSecrets {
		digests = append(digests, refDigest(secret, testNonce))
	}
	needed, final := refHandshake(stream, digests)
	original := bytes.Clone(stream)
	h := newTestHandshake()
	for end := range len(stream) + 1 {
		want := final
		if end < needed {
			want = NeedMore
		}
		checkStep(t, h, stream[:end:end], secrets, want)
	}
	if !bytes.Equal(stream, original) {
		t.Fatalf("Step changed its input to %q, want %q", stream, original)
	}
}

// checkStream checks the verdict on a client's whole stream, and then compares each prefix with the reference.
func checkStream(t testing.TB, stream []byte, serverSecrets [][]byte, want Verdict) {
	t.Helper()
	checkStep(t, newTestHandshake(), stream, mustSecrets(t, serverSecrets...), want)
	checkHandshake(t, stream, serverSecrets)
}

// checkStep checks the verdict of one Step. Step must consume the digest's line if it accepts, and otherwise nothing.
func checkStep(t testing.TB, h *Handshake, received []byte, secrets *Secrets, want Verdict) {
	t.Helper()
	n, verdict := h.Step(received, secrets)
	if verdict != want {
		t.Fatalf("the verdict on %q is %q, want %q", received, verdict, want)
	}
	wantN := 0
	if want == Accepted {
		wantN = DigestSize + 1
	}
	if n != wantN {
		t.Fatalf("Step consumed %d bytes of %q, want %d", n, received, wantN)
	}
}

// The server accepts a client whose first line is exactly the digest of one of its secrets (§8.3, §8.4).
func TestHandshake(t *testing.T) {
	const requests = "A\x05\x05\n\n\n\n\n\n\n\nkey\n\n" // an acquire and a keep-alive
	right := refDigest(testSecrets[0], testNonce)
	// The last character's lowest bit is padding, so a lenient decoder would read both digests as the same bytes.
	last := strings.IndexByte(refAlphabet, right[DigestSize-1])
	nonCanonical := right[:DigestSize-1] + string(refAlphabet[last^1])
	const roomAfterDigest = refMaxLine - DigestSize - len("\n")
	x := func(n int) string { return strings.Repeat("x", n) }
	for _, c := range []struct {
		name, stream string
		want         Verdict
	}{
		{"nothing", "", NeedMore},
		{"the digest without a newline", right, NeedMore},
		{"first secret", right + "\n", Accepted},
		{"second secret", refDigest(testSecrets[1], testNonce) + "\n", Accepted},
		{"third secret", refDigest(testSecrets[2], testNonce) + "\n", Accepted},
		{"requests follow", right + "\n" + requests, Accepted},
		{"a keep-alive follows", right + "\n\n", Accepted},
		{"a long request follows", right + "\n" + x(500), Accepted},

		{"wrong", x(DigestSize) + "\n", Denied},
		{"wrong, and requests follow", x(DigestSize) + "\n" + requests, Denied},
		{"wrong, then right", x(DigestSize) + "\n" + right + "\n", Denied},
		{"another secret", refDigest([]byte("fourth"), testNonce) + "\n", Denied},
		{"another nonce", refDigest(testSecrets[0], "aZ09-_xz") + "\n", Denied},
		{"empty line", "\n" + right + "\n", Denied},
		{"42 characters", right[:DigestSize-1] + "\n", Denied},
		{"42 characters, the first missing", right[1:] + "\n", Denied},
		{"44 characters", right + "A\n", Denied},
		{"padding", right + "=\n", Denied},
		{"carriage return", right + "\r\n", Denied},
		{"carriage return for the last character", right[:DigestSize-1] + "\r\n", Denied},
		{"leading space", " " + right + "\n", Denied},
		{"trailing space", right + " \n", Denied},
		{"trailing NUL", right + "\x00\n", Denied},
		{"twice", right + right + "\n", Denied},
		{"non-canonical base64", nonCanonical + "\n", Denied},
		{"hexadecimal", fmt.Sprintf("%x\n", right), Denied},
		{"upper case", strings.ToUpper(right) + "\n", Denied},
		{"the greeting sent back", "SHA-256 " + testNonce + "\n", Denied},

		// "So far" means that no newline has arrived.
		{"room for only the newline so far", x(refMaxLine - 1), NeedMore},
		{"the longest line", x(refMaxLine-1) + "\n", Denied},
		{"the longest line, which begins right", right + x(roomAfterDigest) + "\n", Denied},
		{"no room for the newline so far", x(refMaxLine), TooLong},
		{"one byte too long", x(refMaxLine) + "\n", TooLong},
		{"one byte too long, and begins right", right + x(roomAfterDigest+1) + "\n", TooLong},
		{"too long, then right", x(refMaxLine) + "\n" + right + "\n", TooLong},
	} {
		t.Run(c.name, func(t *testing.T) {
			checkStream(t, []byte(c.stream), testSecrets, c.want)
		})
	}
}

// A digest in standard base64, which has '+' and '/' for '-' and '_', is denied.
func TestHandshakeDeniesStandardBase64(t *testing.T) {
	toStandard := strings.NewReplacer("-", "+", "_", "/")
	differing := 0
	for i := range 64 {
		secret := fmt.Append(nil, "secret ", i)
		right := refDigest(secret, testNonce)
		standard := toStandard.Replace(right)
		checkStream(t, []byte(right+"\n"), [][]byte{secret}, Accepted)
		if standard != right {
			checkStream(t, []byte(standard+"\n"), [][]byte{secret}, Denied)
			differing++
		}
	}
	if differing == 0 {
		t.Fatal("no digest has '-' or '_', want at least one, or this test checks nothing")
	}
}

func TestHandshakeDeniesADigestWithOneWrongBit(t *testing.T) {
	right := refDigest(testSecrets[1], testNonce) + "\n"
	for bit := range DigestSize * 8 {
		stream := []byte(right)
		stream[bit/8] ^= 1 << (bit % 8)
		checkStream(t, stream, testSecrets, Denied)
	}
}

// Nil secrets accept nobody: neither an empty line, nor the digest of the empty secret.
func TestHandshakeWithNilSecrets(t *testing.T) {
	h := newTestHandshake()
	for _, line := range []string{"\n", refDigest(nil, testNonce) + "\n"} {
		checkStep(t, h, []byte(line), nil, Denied)
	}
}

func TestVerdictNames(t *testing.T) {
	for v, want := range []string{"need more", "accepted", "denied", "too long", "unknown"} {
		if got := Verdict(v).String(); got != want {
			t.Errorf("verdict %d is %q, want %q", v, got, want)
		}
	}
}

// nonceEntropy is how many random bytes make a nonce.
const nonceEntropy = 6

// checkBothSides runs a handshake between Login and Step. The server must accept the client exactly if it has
// the client's secret. Neither side may consume what follows the handshake: a reply, and the client's requests.
func checkBothSides(t testing.TB, entropy, serverSecret, clientSecret []byte, requests string) {
	t.Helper()
	nonce, err := NewNonce(bytes.NewReader(entropy))
	if err != nil {
		t.Fatal(err)
	}

	const reply = "A reply"
	conn := newFakeConn(string(AppendGreeting(nil, nonce)) + reply)
	if err := Login(conn, clientSecret); err != nil {
		t.Fatalf("Login with the secret %q failed with %q, want success", clientSecret, err)
	}
	if got := conn.fromServer.String(); got != reply {
		t.Fatalf("Login left %q unread, want %q", got, reply)
	}

	const olderSecret = "an older one"
	want := Denied
	if bytes.Equal(serverSecret, clientSecret) || string(clientSecret) == olderSecret {
		want = Accepted
	}
	secrets := mustSecrets(t, []byte(olderSecret), serverSecret)
	checkStep(t, &Handshake{Nonce: nonce}, append(conn.fromClient.Bytes(), requests...), secrets, want)
}

// A client logs in with a random secret of any length up to 300 bytes, but not if one bit of it is wrong.
func TestBothSides(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)})
		entropy := make([]byte, nonceEntropy)
		random.Read(entropy)
		secret := make([]byte, 1+seed)
		random.Read(secret)
		wrongSecret := bytes.Clone(secret)
		wrongSecret[seed/2] ^= 1
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			checkBothSides(t, entropy, secret, secret, "A and so on")
			checkBothSides(t, entropy, secret, wrongSecret, "A and so on")
		})
	}
}

// FuzzHandshake compares Step with the reference. A fuzzer would never guess a right digest, so the stream has that of
// testSecrets[which], if there is one, between the fuzzer's bytes.
func FuzzHandshake(f *testing.F) {
	noDigest := uint8(len(testSecrets))
	f.Add([]byte(""), uint8(0), []byte("\n"))
	f.Add([]byte(""), uint8(1), []byte("\nA\x01\x01"))
	f.Add([]byte(" "), uint8(2), []byte("\n"))
	f.Add([]byte(""), uint8(2), []byte("\r\n"))
	f.Add(bytes.Repeat([]byte("x"), refMaxLine-DigestSize), uint8(0), []byte("\n"))
	f.Add(bytes.Repeat([]byte("x"), refMaxLine-1), noDigest, []byte("\n"))
	f.Add(bytes.Repeat([]byte("x"), refMaxLine), noDigest, []byte("\n"))
	f.Fuzz(func(t *testing.T, before []byte, which uint8, after []byte) {
		if len(before) > 600 || len(after) > 600 {
			t.Skip("a longer stream is slow to check, and has no new cases")
		}
		stream := bytes.Clone(before)
		if int(which) < len(testSecrets) {
			stream = append(stream, refDigest(testSecrets[which], testNonce)...)
		}
		checkHandshake(t, append(stream, after...), testSecrets)
	})
}

func FuzzBothSides(f *testing.F) {
	f.Add([]byte("random"), []byte("secret"), []byte("secret"))
	f.Add([]byte("\xff\x00\n\r \t"), []byte("secret"), []byte("secret "))
	f.Fuzz(func(t *testing.T, entropy, serverSecret, clientSecret []byte) {
		if len(entropy) < nonceEntropy {
			t.Skip("too few bytes for a nonce")
		}
		if len(serverSecret) == 0 || len(clientSecret) == 0 {
			t.Skip("a secret cannot be empty")
		}
		checkBothSides(t, entropy, serverSecret, clientSecret, "\n")
	})
}

func BenchmarkStep(b *testing.B) {
	secrets := mustSecrets(b, testSecrets[0])
	h := newTestHandshake()
	line := AppendResponse(nil, testSecrets[0], h.Nonce)
	b.ReportAllocs()
	for b.Loop() {
		if _, v := h.Step(line, secrets); v != Accepted {
			b.Fatalf("the verdict is %q, want %q", v, Accepted)
		}
	}
}
