package credentials

import (
	"bytes"
	"crypto/ecdh"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"slices"
)

// A Comparer lets two nodes find out whether they have the same secret, and nothing else about it. Exchanging
// hashes would let an observer guess the secret offline.
//
// It is a Diffie-Hellman exchange on P-256 whose generator is derived from the secret, as in SPEKE. Each side
// sends its key share, which is a random point whatever the secret is. Both compute the same proof only with
// the same generator. So an observer learns nothing, and a caller can test one guess per request, as on the
// client port. It does not authenticate either side.
//
// A nil Comparer has no share and no proof.
type Comparer struct {
	key   *ecdh.PrivateKey
	share []byte
}

// NewComparer returns nil for an empty secret.
func NewComparer(secret []byte) *Comparer {
	key, err := ecdh.P256().GenerateKey(rand.Reader)
	if len(secret) == 0 || err != nil {
		return nil
	}
	c := &Comparer{key: key}
	for x := sha256.Sum256(secret); c.share == nil; x = sha256.Sum256(x[:]) { // half of all x are on the curve
		c.share = c.multiply(x[:])
	}
	return c
}

// multiply multiplies a point, given as its x coordinate, by the private key. It returns nil if x is not on
// the curve.
func (c *Comparer) multiply(x []byte) []byte {
	_, y := elliptic.UnmarshalCompressed(elliptic.P256(), append([]byte{2}, x...))
	if y == nil {
		return nil
	}
	point, err := ecdh.P256().NewPublicKey(slices.Concat([]byte{4}, x, y.FillBytes(make([]byte, len(x)))))
	if err != nil {
		return nil
	}
	product, _ := c.key.ECDH(point) // nil after an error
	return product
}

// Share returns the public key share, which the other side passes to its Proof.
func (c *Comparer) Share() []byte {
	if c == nil {
		return nil
	}
	return c.share
}

// Proof returns a value that is equal on both sides if their secrets are equal, or nil for an invalid share.
func (c *Comparer) Proof(theirs []byte) []byte {
	if c == nil {
		return nil
	}
	common := c.multiply(theirs)
	if common == nil {
		return nil
	}
	shares := [][]byte{c.share, theirs}
	slices.SortFunc(shares, bytes.Compare)
	proof := sha256.Sum256(slices.Concat(common, shares[0], shares[1]))
	return proof[:]
}
