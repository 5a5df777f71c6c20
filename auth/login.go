package auth

import (
	"fmt"
	"io"
	"strings"
)

// MismatchError says that client and server disagree about the secret, TLS or the protocol. A retry cannot
// succeed until a setting changes.
type MismatchError string

// Error says which side lacks the setting.
func (e MismatchError) Error() string { return string(e) }

// Mismatches that Login detects.
const (
	ErrNoSecret       MismatchError = "a secret is configured and the server has none"
	ErrSecretRequired MismatchError = "the server requires a secret and none is configured"
	ErrTLSRequired    MismatchError = "the server requires TLS and none is configured"
)

// tlsAlert is the first byte of a TLS alert.
const tlsAlert = 0x15

// Login is the client's side of the handshake: it reads the greeting from conn and answers it. secret must be
// empty for a server without one. Login reads byte by byte, so that it consumes nothing after the greeting.
func Login(conn io.ReadWriter, secret []byte) error {
	var buf [MaxLine]byte
	n := 0
	for n == 0 || buf[n-1] != '\n' {
		if n == len(buf) {
			return notGreeting(buf[:40])
		}
		if _, err := io.ReadFull(conn, buf[n:n+1]); err != nil {
			return fmt.Errorf("waiting for the greeting: %w", err)
		}
		if buf[0] == tlsAlert {
			return ErrTLSRequired
		}
		n++
	}
	greeting, ok := ParseGreeting(buf[:n-1])
	switch {
	case !ok:
		return notGreeting(buf[:n-1])
	case !greeting.Required && len(secret) > 0:
		return ErrNoSecret
	case !greeting.Required:
		return nil
	case len(secret) == 0:
		return ErrSecretRequired
	}
	_, err := conn.Write(AppendResponse(nil, secret, greeting.Nonce))
	return err
}

// notGreeting returns the error for a first line that is not a greeting.
func notGreeting(line []byte) error {
	if strings.HasPrefix(string(line), "HTTP/") {
		return MismatchError("the server speaks HTTP, as the admin endpoint does: clients connect to LISTEN_ADDR, by default port 5225")
	}
	return MismatchError(fmt.Sprintf("the server's first line, %q, is not a greeting of this protocol", line))
}
