package auth

import (
	"bytes"
	"crypto/sha256"
	"slices"
)

// Fingerprint returns a hash of the set of secrets, regardless of order and duplicates, or nil if s is nil.
// Cluster members use it to compare their secrets. It allows offline guessing, so it must stay as private as
// the secrets.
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
