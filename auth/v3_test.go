package auth

import (
	"encoding/hex"
	"testing"
)

// The server's hello is what the published Rust client expects. The server accepts that client's proof once it is
// complete, and only if it has the proof's secret.
func TestV3HandshakeMatchesTheRustClient(t *testing.T) {
	const (
		magicAndVersion = "54434b434c4933000003" // "TCKCLI3\x00", 3
		proofSize       = 32
		clientSecret    = "sixteen-bytes-ok"
		nextSecret      = "the next secret, long"
	)
	nonce := [V3NonceSize]byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}
	bothSecrets := mustSecrets(t, []byte(nextSecret), []byte(clientSecret))
	onlyNextSecret := mustSecrets(t, []byte(nextSecret))
	for _, c := range []struct {
		name               string
		node               V3Node
		secrets            *Secrets
		modeAndSlot, proof string // in hex
	}{
		{"single node without a secret", V3Single(), nil,
			"00ff", "636eb4b3ac6eb63f37f3be250f96035c04409ebf6ae3a7a22d516679500543ac"},
		{"single node", V3Single(), bothSecrets,
			"00ff", "fd2b09eeaa3cf70e17fd2ae19b4dd4173cd48c736447577404355bdfa9676b70"},
		{"member in slot 2", V3Member("ticketing", 2), bothSecrets,
			"0102", "205c92fb640fba92479d7cb697926a60a15ce5449dcb786d89e9a721ed1fe8e4"},
	} {
		t.Run(c.name, func(t *testing.T) {
			hello := hex.EncodeToString(c.node.AppendHello(nil, nonce))
			if want := magicAndVersion + c.modeAndSlot + hex.EncodeToString(nonce[:]); hello != want {
				t.Errorf("the hello is %s, want %s", hello, want)
			}
			proof, err := hex.DecodeString(c.proof)
			if err != nil {
				t.Fatal(err)
			}
			n, verdict := c.node.Step(append(proof, 'A'), nonce, c.secrets) // 'A' begins a request
			if verdict != Accepted {
				t.Errorf("the verdict on the proof is %q, want %q", verdict, Accepted)
			}
			if n != proofSize {
				t.Errorf("Step consumed %d bytes, want %d", n, proofSize)
			}
			if _, verdict := c.node.Step(proof[:proofSize-1], nonce, c.secrets); verdict != NeedMore {
				t.Errorf("the verdict before the proof's last byte is %q, want %q", verdict, NeedMore)
			}
			if _, verdict := c.node.Step(proof, nonce, onlyNextSecret); verdict != Denied {
				t.Errorf("the verdict of a server with another secret is %q, want %q", verdict, Denied)
			}
		})
	}
}
