package auth

import (
	"bytes"
	"crypto/sha256"
	"slices"
)

// Fingerprint is equal for two Secrets that have the same secrets, in any order; nil without secrets.
// It allows offline guessing, so it must stay as private as they are.
func (s *Secrets) Fingerprint() Secret {
	if s == nil {
		return nil
	}
	all := sha256.New()
	sorted := slices.SortedFunc(slices.Values(s.all), func(a, b Secret) int { return bytes.Compare(a, b) })
	for _, secret := range slices.CompactFunc(sorted, slices.Equal) {
		one := sha256.Sum256(secret)
		all.Write(one[:])
	}
	return all.Sum(nil)
}
