package auth

import (
	"bytes"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
)

// Secrets is the set of secrets that a server accepts. Several can be valid at once, so that a secret can be
// rotated while clients still use the old one. A Secrets is immutable and safe for concurrent use. A nil
// *Secrets accepts no digest.
type Secrets struct {
	all     []Secret // at least one; none is empty
	aliases []Secret // for each secret, its spelling with or without a byte order mark, or nil; also accepted, except in protocol 3
}

// NewSecrets returns a Secrets with verbatim copies of the arguments. It fails if there are none, or if one is
// empty.
func NewSecrets(secrets ...[]byte) (*Secrets, error) {
	if len(secrets) == 0 {
		return nil, errors.New("auth: no secret")
	}
	s := &Secrets{all: make([]Secret, 0, len(secrets)), aliases: make([]Secret, len(secrets))}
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

// Split returns a separate Secrets for each secret.
func (s *Secrets) Split() (each []*Secrets) {
	for i := range s.Len() {
		each = append(each, &Secrets{all: s.all[i : i+1], aliases: s.aliases[i : i+1]})
	}
	return each
}

// Has reports whether secret is one of the secrets. Its time depends on the secret, so it is not for a client's input.
func (s *Secrets) Has(secret Secret) bool {
	return s != nil && slices.ContainsFunc(s.all, func(one Secret) bool { return bytes.Equal(withoutMark(one), withoutMark(secret)) })
}

// Format prints how many secrets there are, whatever the verb, and never a
// secret.
func (s Secrets) Format(f fmt.State, _ rune) {
	fmt.Fprintf(f, "auth.Secrets(%d)", len(s.all))
}

// accept reports whether text is the digest of nonce and one of the secrets. It always computes and compares
// every digest, so its timing does not reveal which secret or how many bytes matched.
func (s *Secrets) accept(text []byte, nonce [NonceSize]byte) bool {
	if s == nil {
		return false
	}
	matched := 0
	for _, secret := range s.all {
		want := digest(secret, nonce)
		matched |= subtle.ConstantTimeCompare(text, want[:])
	}
	for _, alias := range s.aliases {
		if alias != nil {
			want := digest(alias, nonce)
			matched |= subtle.ConstantTimeCompare(text, want[:])
		}
	}
	return matched == 1
}
