package auth

import (
	"bytes"
	"crypto/subtle"
	"errors"
	"fmt"
)

// Secrets are the secrets a server accepts, any of them, so that one can be
// replaced by another while clients still use the first. They never change
// once made and may be shared freely. A nil *Secrets accepts no digest.
type Secrets struct {
	all     []Secret // at least one; none is empty
	withBOM Secret   // accepted too, see First
}

// NewSecrets makes Secrets of copies of the given ones, byte for byte. None at
// all, or an empty one among them, is an error.
func NewSecrets(secrets ...[]byte) (*Secrets, error) {
	if len(secrets) == 0 {
		return nil, errors.New("auth: no secret")
	}
	s := &Secrets{all: make([]Secret, 0, len(secrets))}
	for i, secret := range secrets {
		if len(secret) == 0 {
			return nil, fmt.Errorf("auth: secret %d is empty", i+1)
		}
		s.all = append(s.all, bytes.Clone(secret))
	}
	return s, nil
}

// Len returns how many secrets there are.
func (s *Secrets) Len() int {
	if s == nil {
		return 0
	}
	return len(s.all)
}

// Split returns each secret alone.
func (s *Secrets) Split() (each []*Secrets) {
	for i := range s.Len() {
		each = append(each, &Secrets{all: s.all[i : i+1]})
	}
	if len(each) > 0 {
		each[0].withBOM = s.withBOM
	}
	return each
}

// Format prints how many secrets there are, whatever the verb, and never a
// secret.
func (s Secrets) Format(f fmt.State, _ rune) {
	fmt.Fprintf(f, "auth.Secrets(%d)", len(s.all))
}

// accept reports whether text answers nonce under one of the secrets. Its time
// depends on how many secrets there are and how long they are, and on nothing
// that text says: every digest is computed and compared, whichever is right.
func (s *Secrets) accept(text []byte, nonce [NonceSize]byte) bool {
	if s == nil {
		return false
	}
	matched := 0
	for _, secret := range s.all {
		want := digest(secret, nonce)
		matched |= subtle.ConstantTimeCompare(text, want[:])
	}
	if s.withBOM != nil {
		want := digest(s.withBOM, nonce)
		matched |= subtle.ConstantTimeCompare(text, want[:])
	}
	return matched == 1
}
