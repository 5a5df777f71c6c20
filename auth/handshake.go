package auth

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"time"
)

// Verdict is the outcome of Handshake.Step. Every value except NeedMore is final.
type Verdict uint8

const (
	// NeedMore means that the client's line is incomplete. The caller waits for more bytes, until Timeout.
	NeedMore Verdict = iota
	// Accepted means that the digest is correct, and requests may follow.
	Accepted
	// Denied means that the digest is wrong. The server sends the error auth_failed and closes.
	Denied
	// TooLong means that the line exceeds MaxLine. The server sends the error line_too_long and closes.
	TooLong
)

// String names the verdict for logs and tests.
func (v Verdict) String() string {
	switch v {
	case NeedMore:
		return "need more"
	case Accepted:
		return "accepted"
	case Denied:
		return "denied"
	case TooLong:
		return "too long"
	}
	return "unknown"
}

// Handshake is the server's side of the handshake on one connection. The server has sent a greeting with
// Nonce, and expects one line from the client: the digest of a secret and that nonce.
type Handshake struct {
	Nonce [NonceSize]byte // the greeting's nonce; never reused for another connection
}

// Step checks the client's line (§8.3, §8.4). data is all input so far. After NeedMore, call Step again with
// the same bytes plus those that have arrived since.
//
// After Accepted, n is the length of the line with its '\n', and the rest of data is requests. Otherwise n is
// 0. After Denied or TooLong, no later byte may be treated as a request.
//
// Only the exact 43 characters of the digest and '\n' are accepted: no padding, '\r' or alternative encoding.
func (h *Handshake) Step(data []byte, secrets *Secrets) (n int, v Verdict) {
	end := bytes.IndexByte(data[:min(len(data), MaxLine)], '\n')
	switch {
	case end < 0 && len(data) < MaxLine:
		return 0, NeedMore
	case end < 0:
		return 0, TooLong
	case !secrets.accept(data[:end], h.Nonce):
		return 0, Denied
	}
	return end + 1, Accepted
}

// digest returns SHA-256(secret + nonce) in unpadded base64url (§8.2).
func digest(secret []byte, nonce [NonceSize]byte) (text [DigestSize]byte) {
	hash := sha256.New()
	hash.Write(secret)
	hash.Write(nonce[:])
	var sum [sha256.Size]byte
	base64.RawURLEncoding.Encode(text[:], hash.Sum(sum[:0]))
	return text
}

// AppendResponse appends the client's line (§8.2), '\n' included: the digest
// of nonce under secret.
func AppendResponse(dst, secret []byte, nonce [NonceSize]byte) []byte {
	text := digest(secret, nonce)
	dst = append(dst, text[:]...)
	return append(dst, '\n')
}

const (
	// NonceSize is the length of a nonce, in base64url characters (§8.1):
	// 48 random bits.
	NonceSize = 8
	// DigestSize is the length of a digest: 32 bytes of SHA-256 in
	// base64url without padding (§8.2).
	DigestSize = 43
	// MaxLine is the longest handshake line in either direction, including its '\n' (§8.4).
	MaxLine = 256
	// Timeout limits the time from accept to the end of the handshake, including TLS (§8.5). The caller enforces it.
	Timeout = 10 * time.Second
)
