package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"io"
)

// This file has the handshake of protocol 3, which the Rust client speaks (docs/reference/protocol-3.md). The
// server sends a hello with a nonce, the client answers with a proof (an HMAC keyed by the secret), and the
// server accepts or refuses it with one byte.

// Sizes in the handshake of protocol 3, in bytes.
const (
	V3NonceSize = 16
	V3HelloSize = len(v3Magic) + len(v3Version) + 1 + 1 + V3NonceSize // the single bytes are mode and Slot
	V3ProofSize = sha256.Size
)

// The server's one-byte answer to a proof.
const (
	V3Refused  byte = 0
	V3Accepted byte = 1
)

const (
	v3Magic   = "TCKCLI3\x00"
	v3Version = "\x00\x03"
	v3Context = "TCK/CLIENT/AUTH3"
)

// V3Node is what a client of protocol 3 must know of a node before it connects.
type V3Node struct {
	Cluster     bool
	Slot        uint8    // the node's index in the client's address list; 255 on a single node
	Fingerprint [32]byte // identifies the scope in which tokens are comparable; never sent
}

// V3Single describes a single node.
func V3Single() V3Node {
	return V3Node{Slot: 255, Fingerprint: sha256.Sum256([]byte("ticketing/single/v3"))}
}

// V3Member describes the member in the given slot of the named cluster.
func V3Member(cluster string, slot uint8) V3Node {
	return V3Node{Cluster: true, Slot: slot, Fingerprint: sha256.Sum256([]byte("ticketing/cluster/v3/" + cluster))}
}

func (n *V3Node) mode() byte {
	if n.Cluster {
		return 1
	}
	return 0
}

// AppendHello appends the server's first bytes.
func (n *V3Node) AppendHello(dst []byte, nonce [V3NonceSize]byte) []byte {
	return append(append(append(dst, v3Magic+v3Version...), n.mode(), n.Slot), nonce[:]...)
}

// Proof returns the client's answer to a hello with the given nonce.
func (n *V3Node) Proof(secret []byte, nonce [V3NonceSize]byte) []byte {
	text := append(append([]byte(v3Context+v3Version), n.mode()), n.Fingerprint[:]...)
	mac := hmac.New(sha256.New, secret)
	mac.Write(append(append(text, n.Slot), nonce[:]...))
	return mac.Sum(nil)
}

// Step checks a client's proof, like Handshake.Step, but does not accept a secret with its file's byte order mark.
// If secrets is nil, it expects the proof of the empty secret.
func (n *V3Node) Step(data []byte, nonce [V3NonceSize]byte, secrets *Secrets) (used int, v Verdict) {
	if len(data) < V3ProofSize {
		return 0, NeedMore
	}
	accepted := []Secret{nil}
	if secrets != nil {
		accepted = secrets.all
	}
	matched := 0
	for _, secret := range accepted {
		matched |= subtle.ConstantTimeCompare(data[:V3ProofSize], n.Proof(secret, nonce))
	}
	if matched == 0 {
		return 0, Denied
	}
	return V3ProofSize, Accepted
}

// Errors of LoginV3.
var (
	ErrV3Hello   = errors.New("auth: the server does not speak protocol 3 on this port")
	ErrV3Refused = errors.New("auth: the server refused the secret or the cluster name")
)

// LoginV3 is the client's side of the handshake. The cluster name is used only if the server is a member of a
// cluster. LoginV3 consumes nothing after the server's one-byte answer.
func LoginV3(conn io.ReadWriter, secret []byte, cluster string) (V3Node, error) {
	const fixed = len(v3Magic + v3Version)
	var hello [V3HelloSize]byte
	if _, err := io.ReadFull(conn, hello[:fixed]); err != nil {
		return V3Node{}, err
	}
	if string(hello[:fixed]) != v3Magic+v3Version {
		return V3Node{}, ErrV3Hello
	}
	if _, err := io.ReadFull(conn, hello[fixed:]); err != nil {
		return V3Node{}, err
	}
	node := V3Single()
	if hello[fixed] == 1 {
		node = V3Member(cluster, hello[fixed+1])
	}
	if _, err := conn.Write(node.Proof(secret, [V3NonceSize]byte(hello[fixed+2:]))); err != nil {
		return node, err
	}
	var answer [1]byte
	_, err := io.ReadFull(conn, answer[:])
	if err == nil && answer[0] != V3Accepted {
		err = ErrV3Refused
	}
	return node, err
}
