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
	given, matched := sha256.Sum256([]byte(token)), 0
	for _, secret := range append(slices.Clip(s.all), s.withBOM) {
		want := sha256.Sum256(bytes.Trim(secret, " \t"))
		matched |= subtle.ConstantTimeCompare(given[:], want[:])
	}
	return matched == 1
}
