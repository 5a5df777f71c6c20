package auth

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

// fakeConn is a connection whose other side has said all it will say.
type fakeConn struct{ in, out bytes.Buffer }

func (w *fakeConn) Read(b []byte) (int, error)  { return w.in.Read(b) }
func (w *fakeConn) Write(b []byte) (int, error) { return w.out.Write(b) }

func TestLogin(t *testing.T) {
	right := refDigest([]byte("hush"), "aZ09-_xy") + "\n"
	for _, c := range []struct {
		name, secret, server string
		says                 string // the client's answer
		err                  error  // nil: none, or of another kind
		text                 string // text that the error must contain
	}{
		{"a secret on both sides", "hush", "SHA-256 aZ09-_xy\n", right, nil, ""},
		{"no secret on either side", "", OpenGreeting, "", nil, ""},
		{"only the client has one", "hush", OpenGreeting, "", ErrNoSecret, "the server has none"},
		{"only the server has one", "", "SHA-256 aZ09-_xy\n", "", ErrSecretRequired, "requires a secret"},
		{"a TLS alert", "", "\x15\x03\x01\x00\x02\x02\x46", "", ErrTLSRequired, "requires TLS"},
		{"a TLS alert for a secret", "hush", "\x15", "", ErrTLSRequired, "requires TLS"},
		{"another protocol", "", "220 mail.example ESMTP\n", "", nil, `"220 mail.example ESMTP", is not a greeting`},
		{"an empty line", "hush", "\n", "", nil, `"", is not a greeting`},
		{"an endless line", "hush", strings.Repeat("x", 300), "", nil, `xxx", is not a greeting`},
		{"255 bytes and the end", "hush", strings.Repeat("x", 255) + "\n", "", nil, `xxx", is not a greeting`},
		{"nothing", "hush", "", "", io.EOF, "waiting for the greeting"},
		{"a part of it", "", "none no_non", "", io.EOF, "waiting for the greeting"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := &fakeConn{}
			w.in.WriteString(c.server)
			err := Login(w, []byte(c.secret))
			if (err != nil) != (c.text != "") || c.err != nil && !errors.Is(err, c.err) || err != nil && !strings.Contains(err.Error(), c.text) {
				t.Errorf("the error is %v", err)
			}
			if mismatch, ok := errors.AsType[MismatchError](err); ok == (err == nil || c.err == io.EOF) || strings.Contains(string(mismatch), "hush") {
				t.Errorf("a mismatch: %v, %v", ok, mismatch)
			}
			if w.out.String() != c.says {
				t.Errorf("the client says %q, want %q", w.out.String(), c.says)
			}
		})
	}
}
