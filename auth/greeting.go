package auth

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
)

// The greeting is the server's first line: one of these prefixes, a nonce and '\n' (§8.1). The client answers
// with a digest of the secret and the nonce.
const (
	secretPrefix = "SHA-256 " // the server has a secret
	openPrefix   = "none "    // the server has no secret
)

// OpenGreeting is the greeting of every connection to a server without a secret, where a nonce protects
// nothing. A client may still answer it with OpenResponse, the digest of the empty secret.
//
// The nonce is chosen so that this digest begins like an acquire ('A') of a key that no client uses. So the server
// can wait for the rest of a partial digest without delaying any real request.
const (
	OpenGreeting = openPrefix + "no_nonce\n"
	OpenResponse = "AwDTxkb9Nyb_cbFrNv5DYUTXcPpV1q1cnonyWs-iGrI\n"
)

// HasOpenResponse reports whether data, a client's first bytes, begins with OpenResponse. A server without a
// secret skips those bytes (§8.6).
func HasOpenResponse(data []byte) bool {
	return len(data) >= len(OpenResponse) && string(data[:len(OpenResponse)]) == OpenResponse
}

// NewNonce makes a nonce of NonceSize base64url characters from random, which
// must be cryptographic (§8.1), as crypto/rand.Reader is.
func NewNonce(random io.Reader) (nonce [NonceSize]byte, err error) {
	var raw [NonceSize * 6 / 8]byte
	if _, err := io.ReadFull(random, raw[:]); err != nil {
		return nonce, fmt.Errorf("auth: random nonce: %w", err)
	}
	base64.RawURLEncoding.Encode(nonce[:], raw[:])
	return nonce, nil
}

// AppendGreeting appends the greeting of a server with a secret, '\n' included.
func AppendGreeting(dst []byte, nonce [NonceSize]byte) []byte {
	dst = append(dst, secretPrefix...)
	dst = append(dst, nonce[:]...)
	return append(dst, '\n')
}

// Greeting is what a client learns from the server's first line.
type Greeting struct {
	Nonce    [NonceSize]byte
	Required bool // the server has a secret, and the client must answer
}

// ParseGreeting reads the server's first line, given without its '\n'.
func ParseGreeting(line []byte) (g Greeting, ok bool) {
	nonce, required := bytes.CutPrefix(line, []byte(secretPrefix))
	if !required {
		nonce, ok = bytes.CutPrefix(line, []byte(openPrefix))
		if !ok {
			return Greeting{}, false
		}
	}
	if len(nonce) != NonceSize || bytes.ContainsFunc(nonce, func(c rune) bool { return !isBase64URL(c) }) {
		return Greeting{}, false
	}
	return Greeting{[NonceSize]byte(nonce), required}, true
}

func isBase64URL(c rune) bool {
	switch {
	case 'A' <= c && c <= 'Z', 'a' <= c && c <= 'z', '0' <= c && c <= '9':
		return true
	}
	return c == '-' || c == '_'
}
