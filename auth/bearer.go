package auth

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"slices"
)

// AcceptsBearer reports whether an HTTP bearer token is one of the secrets, without the blanks
// around it that a header cannot carry. Its time does not depend on how much of a secret matches.
func (s *Secrets) AcceptsBearer(token string) bool {
	if s == nil || token == "" {
		return false
	}
	given, right := sha256.Sum256([]byte(token)), 0
	for _, secret := range append(slices.Clip(s.all), s.marked) {
		want := sha256.Sum256(bytes.Trim(secret, " \t"))
		right |= subtle.ConstantTimeCompare(given[:], want[:])
	}
	return right == 1
}
