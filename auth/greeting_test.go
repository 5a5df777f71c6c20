package auth

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"ticketing.example/codec"
)

// A nonce is six random bytes in base64url. NewNonce reads no more than those.
func TestNewNonce(t *testing.T) {
	for _, c := range []struct{ random, want string }{
		{"\x00\x00\x00\x00\x00\x00", "AAAAAAAA"},
		{"\xff\xff\xff\xff\xff\xff", "________"},
		{"\x00\x10\x83\x10\x51\x87", "ABCDEFGH"},
		{"\xfb\xef\xbe\xfb\xef\xbe", "--------"},
	} {
		random := strings.NewReader(c.random + "rest")
		nonce, err := NewNonce(random)
		if err != nil {
			t.Fatal(err)
		}
		if string(nonce[:]) != c.want {
			t.Errorf("the nonce of %q is %q, want %q", c.random, nonce, c.want)
		}
		if got, want := random.Len(), len("rest"); got != want {
			t.Errorf("NewNonce left %d bytes unread, want %d", got, want)
		}
	}
}

// With fewer than six random bytes, NewNonce returns the reader's error and no nonce.
func TestNewNonceFails(t *testing.T) {
	broken := errors.New("no randomness")
	for _, c := range []struct {
		random io.Reader
		want   error
	}{
		{io.MultiReader(strings.NewReader("12345"), iotest.ErrReader(broken)), broken},
		{strings.NewReader("12345"), io.ErrUnexpectedEOF},
		{strings.NewReader(""), io.EOF},
	} {
		nonce, err := NewNonce(c.random)
		if !errors.Is(err, c.want) {
			t.Errorf("the error is %v, want %v", err, c.want)
		}
		if nonce != [NonceSize]byte{} {
			t.Errorf("the nonce is %q after the error %q, want zeros", nonce, c.want)
		}
	}
}

func TestAppendGreeting(t *testing.T) {
	nonce := [NonceSize]byte([]byte("aZ09-_xy"))
	if got, want := string(AppendGreeting([]byte("old"), nonce)), "oldSHA-256 aZ09-_xy\n"; got != want {
		t.Errorf("AppendGreeting returns %q, want %q", got, want)
	}
}

// OpenGreeting is a legal greeting that requires no secret, and OpenResponse answers it with the empty secret.
func TestOpenGreeting(t *testing.T) {
	greeting, ok := ParseGreeting([]byte(strings.TrimSuffix(OpenGreeting, "\n")))
	if !ok {
		t.Fatalf("%q is refused, want it accepted", OpenGreeting)
	}
	if greeting.Required {
		t.Fatalf("%q requires a secret, want it to require none", OpenGreeting)
	}
	if want := refDigest(nil, string(greeting.Nonce[:])) + "\n"; OpenResponse != want {
		t.Errorf("OpenResponse is %q, want %q", OpenResponse, want)
	}
}

// OpenResponse is also a legal request, and each of its prefixes an incomplete one. So a server without a secret
// needs no state for the handshake.
func TestOpenResponseLooksLikeARequest(t *testing.T) {
	var request codec.Request
	for end := range len(OpenResponse) + 1 {
		received := OpenResponse[:end]
		wantN := 0
		if received == OpenResponse {
			wantN = len(OpenResponse)
		}
		n, reason := codec.ParseRequest([]byte(received), &request)
		if reason != codec.ReasonNone {
			t.Errorf("ParseRequest(%q) fails with %v, want no failure", received, reason)
		}
		if n != wantN {
			t.Errorf("ParseRequest(%q) consumes %d bytes, want %d", received, n, wantN)
		}
	}
}

// A greeting is "SHA-256 " if the server requires a secret, or else "none ", and then a nonce of eight characters.
func TestParseGreeting(t *testing.T) {
	for _, c := range []struct {
		line, nonce string
		required    bool
	}{
		{"SHA-256 aZ09-_xy", "aZ09-_xy", true},
		{"SHA-256 AAAAAAAA", "AAAAAAAA", true},
		{"SHA-256 ________", "________", true},
		{"none aZ09-_xy", "aZ09-_xy", false},
		{"none SHA-256-", "SHA-256-", false},
	} {
		got, ok := ParseGreeting([]byte(c.line))
		if !ok {
			t.Errorf("%q is refused, want it accepted", c.line)
			continue
		}
		if string(got.Nonce[:]) != c.nonce {
			t.Errorf("%q: the nonce is %q, want %q", c.line, got.Nonce, c.nonce)
		}
		if got.Required != c.required {
			t.Errorf("%q: Required is %v, want %v", c.line, got.Required, c.required)
		}
	}
}

func TestParseGreetingRefusesOtherLines(t *testing.T) {
	for _, line := range []string{
		// The nonce has another length.
		"SHA-256 aZ09-_x",
		"SHA-256 aZ09-_xyz",
		"SHA-256 aZ09-_xy\r",
		"SHA-256 aZ09-_xy\n",
		"SHA-256 ",
		"none aZ09-_x",
		"none  aZ09-_xy",

		// The nonce is not base64url.
		"SHA-256 aZ09-_x\r",
		"SHA-256 aZ09-_x=",
		"SHA-256 aZ09-_x+",
		"SHA-256 aZ09-_x/",
		"SHA-256 aZ09 _xy",
		"SHA-256 aZ09\x00_xy",
		"SHA-256 aZ09-\xc3\xa9y",
		"SHA-256 aZ09-_x\xff",
		"SHA-256  aZ09-_x",

		// The prefix is wrong.
		"SHA-256",
		"SHA-512 aZ09-_xy",
		"sha-256 aZ09-_xy",
		"C SHA-256 aZ09-_xy",
		"None aZ09-_xy",
		"none",
		"Enot_active",
		"",
	} {
		got, ok := ParseGreeting([]byte(line))
		if ok {
			t.Errorf("%q is accepted, want it refused", line)
		}
		if got != (Greeting{}) {
			t.Errorf("%q: the greeting is %+v, want the zero value", line, got)
		}
	}
}

func TestNonceHasOnlyBase64URLCharacters(t *testing.T) {
	for value := range 256 {
		last := byte(value)
		_, ok := ParseGreeting(append([]byte("SHA-256 aaaaaaa"), last))
		if want := strings.IndexByte(refAlphabet, last) >= 0; ok != want {
			t.Errorf("a nonce that ends in %q is accepted: %v, want %v", last, ok, want)
		}
	}
}

// FuzzParseGreeting checks that a refused line gives the zero Greeting, and that an accepted line requires a secret
// exactly if AppendGreeting writes that line.
func FuzzParseGreeting(f *testing.F) {
	f.Add([]byte("SHA-256 aZ09-_xy"))
	f.Add([]byte("SHA-256 aZ09-_x+"))
	f.Add([]byte("none aZ09-_xy"))
	f.Add([]byte("SHA-256 \x00\x00\x00\x00\x00\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, line []byte) {
		greeting, ok := ParseGreeting(line)
		if !ok {
			if greeting != (Greeting{}) {
				t.Fatalf("%q is refused with the greeting %+v, want the zero value", line, greeting)
			}
			return
		}
		written := AppendGreeting(nil, greeting.Nonce)
		if want := bytes.Equal(written, append(line, '\n')); greeting.Required != want {
			t.Fatalf("%q: Required is %v, want %v, because AppendGreeting writes %q", line, greeting.Required, want, written)
		}
	})
}
