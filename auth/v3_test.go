package auth

import (
	"encoding/hex"
	"testing"
)

// The proofs are those of the published Rust client.
func TestV3Vectors(t *testing.T) {
	nonce := [V3NonceSize]byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}
	rotated, _ := NewSecrets([]byte("the next secret, long"), []byte("sixteen-bytes-ok"))
	other, _ := NewSecrets([]byte("the next secret, long"))
	for _, c := range []struct {
		node            V3Node
		secrets         *Secrets
		modeSlot, proof string
	}{
		{V3Single(), nil, "00ff", "636eb4b3ac6eb63f37f3be250f96035c04409ebf6ae3a7a22d516679500543ac"},
		{V3Single(), rotated, "00ff", "fd2b09eeaa3cf70e17fd2ae19b4dd4173cd48c736447577404355bdfa9676b70"},
		{V3Member("ticketing", 2), rotated, "0102", "205c92fb640fba92479d7cb697926a60a15ce5449dcb786d89e9a721ed1fe8e4"},
	} {
		if got := hex.EncodeToString(c.node.AppendHello(nil, nonce)); got != "54434b434c4933000003"+c.modeSlot+hex.EncodeToString(nonce[:]) {
			t.Errorf("hello %s", got)
		}
		proof, _ := hex.DecodeString(c.proof)
		if n, v := c.node.Step(append(proof, 'A'), nonce, c.secrets); n != 32 || v != Accepted {
			t.Errorf("%s: %d, %v", c.proof, n, v)
		}
		if _, v := c.node.Step(proof[:31], nonce, c.secrets); v != NeedMore {
			t.Errorf("%s, cut: %v", c.proof, v)
		}
		if _, v := c.node.Step(proof, nonce, other); v != Denied {
			t.Errorf("%s with another secret: %v", c.proof, v)
		}
	}
}
