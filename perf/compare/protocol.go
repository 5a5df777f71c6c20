package main

import (
	"encoding/binary"
	"fmt"
	"net"
)

// protocol encodes acquires and releases in one server's wire protocol, for the load generator. All
// per-connection state is in conn.
type protocol interface {
	appendAcquire(dst []byte, c *conn, s *slot) []byte
	appendRelease(dst []byte, c *conn, s *slot) []byte
	// parse calls c.granted or c.released for each complete reply in b, and returns the bytes consumed.
	parse(c *conn, b []byte) (int, error)
}

// preparer is a protocol that needs a one-time setup on the server.
type preparer interface {
	prepare(conn net.Conn, g *generator) error
}

// greeter is a protocol with a handshake on each connection.
type greeter interface {
	greet(conn net.Conn) error
}

type slotState uint8

const (
	slotIdle slotState = iota
	awaitingGrant
	awaitingRelease
)

// slot is one position in a connection's pipeline. It runs one acquire and release at a time.
type slot struct {
	key    key
	owner  uint64 // identifies the acquire to the server
	token  uint64 // Ticketing only
	sentAt int64  // when the acquire was sent, on the generator's clock
	index  uint16
	state  slotState
}

// keySize is the length of every generated key. The last two bytes encode the slot's index, so that a reply
// can be matched to its slot by the key alone.
const keySize = 24

type key [keySize]byte

const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

var (
	twoLetters [4096]uint16 // encodes 12 bits as two letters
	sixBits    [256]uint16  // decodes one letter
)

func init() {
	for i := range twoLetters {
		twoLetters[i] = uint16(letters[i&63]) | uint16(letters[i>>6])<<8
	}
	for i := range letters {
		sixBits[letters[i]] = uint16(i)
	}
}

// makeKey returns a key of 22 letters derived from a and b, followed by two that encode slot.
func makeKey(a, b uint64, slot uint16) (k key) {
	put := binary.LittleEndian.PutUint16
	for i := 0; i < 10; i += 2 {
		put(k[i:], twoLetters[a&4095])
		put(k[i+10:], twoLetters[b&4095])
		a, b = a>>12, b>>12
	}
	put(k[20:], twoLetters[a&15|b&15<<4])
	put(k[22:], twoLetters[slot])
	return k
}

// slotOf returns the slot of the connection that a key is for.
func (c *conn) slotOf(k []byte) *slot {
	i := int(sixBits[k[22]] | sixBits[k[23]]<<6)
	if i >= len(c.slots) {
		return nil
	}
	return &c.slots[i]
}

// unexpected returns the error for a reply that does not match the request of s, which may be nil.
func unexpected(b []byte, s *slot) error {
	if s == nil {
		return fmt.Errorf("a reply to nothing: %q", b[:min(len(b), 60)])
	}
	return fmt.Errorf("an unexpected reply: %q (key %s, state %d)", b[:min(len(b), 60)], s.key, s.state)
}
