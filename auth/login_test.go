package auth

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

// fakeConn is a client's connection. It reads what the server has sent, and then EOF.
type fakeConn struct{ fromServer, fromClient bytes.Buffer }

func newFakeConn(fromServer string) *fakeConn {
	return &fakeConn{fromServer: *bytes.NewBufferString(fromServer)}
}

func (c *fakeConn) Read(b []byte) (int, error)  { return c.fromServer.Read(b) }
func (c *fakeConn) Write(b []byte) (int, error) { return c.fromClient.Write(b) }

const (
	loginSecret    = "hush"
	secretGreeting = "SHA-256 " + testNonce + "\n"
)

// A client answers a greeting only if the server has a secret.
func TestLoginSucceeds(t *testing.T) {
	for _, c := range []struct{ name, secret, greeting, wantAnswer string }{
		{"a secret on both sides", loginSecret, secretGreeting, refDigest([]byte(loginSecret), testNonce) + "\n"},
		{"no secret on either side", "", OpenGreeting, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			conn := newFakeConn(c.greeting)
			if err := Login(conn, []byte(c.secret)); err != nil {
				t.Errorf("Login failed with %q, want success", err)
			}
			if got := conn.fromClient.String(); got != c.wantAnswer {
				t.Errorf("the client sent %q, want %q", got, c.wantAnswer)
			}
		})
	}
}

// A failed Login says why, sends nothing, and does not reveal the secret. Its error is a MismatchError, which tells
// the caller not to retry, unless the connection has merely closed.
func TestLoginFails(t *testing.T) {
	for _, c := range []struct {
		name, secret, fromServer string
		wantErr                  error  // nil if the error has no exported value
		wantText                 string // a part of the error's text
	}{
		{"only the client has a secret", loginSecret, OpenGreeting, ErrNoSecret, "the server has none"},
		{"only the server has a secret", "", secretGreeting, ErrSecretRequired, "requires a secret"},
		{"a TLS alert", "", "\x15\x03\x01\x00\x02\x02\x46", ErrTLSRequired, "requires TLS"},
		{"the first byte of a TLS alert", loginSecret, "\x15", ErrTLSRequired, "requires TLS"},
		{"another protocol", "", "220 mail.example ESMTP\n", nil, `"220 mail.example ESMTP", is not a greeting`},
		{"an empty line", loginSecret, "\n", nil, `"", is not a greeting`},
		{"a line that is too long", loginSecret, strings.Repeat("x", 300), nil, `xxx", is not a greeting`},
		{"the longest line", loginSecret, strings.Repeat("x", refMaxLine-1) + "\n", nil, `xxx", is not a greeting`},
		{"closed before the greeting", loginSecret, "", io.EOF, "waiting for the greeting"},
		{"closed within the greeting", "", "none no_non", io.EOF, "waiting for the greeting"},
	} {
		t.Run(c.name, func(t *testing.T) {
			conn := newFakeConn(c.fromServer)
			err := Login(conn, []byte(c.secret))
			checkErrorText(t, err, c.wantText, loginSecret)
			if c.wantErr != nil && !errors.Is(err, c.wantErr) {
				t.Errorf("the error is %q, want %q", err, c.wantErr)
			}
			_, isMismatch := errors.AsType[MismatchError](err)
			if want := c.wantErr != io.EOF; isMismatch != want {
				t.Errorf("%q is a MismatchError: %v, want %v", err, isMismatch, want)
			}
			if got := conn.fromClient.String(); got != "" {
				t.Errorf("the client sent %q, want nothing", got)
			}
		})
	}
}
