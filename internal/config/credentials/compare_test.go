package credentials

import (
	"bytes"
	"testing"

	"ticketing.example/auth"
)

func TestComparer(t *testing.T) {
	of := func(file string) *Comparer {
		secrets, _ := auth.ParseSecrets([]byte(file))
		return NewComparer(secrets.Fingerprint())
	}
	own := of("a\nb\n")
	for file, same := range map[string]bool{"a\nb\n": true, "# note\r\nb\r\na\r\nb": true, "a": false, "ab": false, "a\nc": false, "a\nb\nc": false} {
		other := of(file)
		if bytes.Equal(own.Proof(other.Share()), other.Proof(own.Share())) != same {
			t.Errorf("%q: same is %v", file, !same)
		}
		if bytes.Equal(own.Share(), other.Share()) {
			t.Errorf("%q: the share follows from the secrets", file)
		}
	}
	for _, share := range [][]byte{of("").Share(), {1}, bytes.Repeat([]byte{0xff}, 32), make([]byte, 33)} {
		if own.Proof(share) != nil {
			t.Errorf("a proof for %x", share)
		}
	}
}
