package auth

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"slices"
)

// AcceptsBearer reports whether an HTTP bearer token equals one of the secrets. Secrets are compared without
// leading and trailing blanks, which a header cannot carry. The comparison takes constant time.
func (s *Secrets) AcceptsBearer(token string) bool {
	if s == nil || token == "" { // the empty token would match a nil alias, or a secret of only blanks
		return false
	}
	given, matched := sha256.Sum256([]byte(token)), 0
	for _, secret := range slices.Concat(s.all, s.aliases) {
		want := sha256.Sum256(bytes.Trim(secret, " \t"))
		matched |= subtle.ConstantTimeCompare(given[:], want[:])
	}
	return matched == 1
}
