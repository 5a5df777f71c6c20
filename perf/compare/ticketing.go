package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// ticketingProtocol implements protocol for Ticketing's wire format (docs/reference/protocol.md). All keys
// have the same length, so it parses replies at fixed offsets.
type ticketingProtocol struct{}

func newTicketingProtocol() protocol { return ticketingProtocol{} }

func (ticketingProtocol) greet(conn net.Conn) error { return auth.Login(conn, nil) }

func (ticketingProtocol) appendAcquire(dst []byte, c *conn, s *slot) []byte {
	return codec.AppendAcquire(dst, s.owner, c.g.wait, c.g.lease, s.key[:])
}

func (ticketingProtocol) appendRelease(dst []byte, c *conn, s *slot) []byte {
	return codec.AppendRelease(dst, s.token, s.key[:])
}

// errLeadershipLost means that the node redirected the client, or has no leader.
var errLeadershipLost = errors.New("the node does not lead any more")

// The sizes of replies: op, token, owner (the acquire's ID; only in a grant), key and '\n'.
const (
	grantedSize  = 1 + 8 + 8 + keySize + 1
	releasedSize = 1 + 8 + keySize + 1
)

func (ticketingProtocol) parse(c *conn, b []byte) (used int, err error) {
	for used < len(b) {
		f := b[used:]
		var s *slot
		switch codec.Op(f[0]) {
		case codec.OpGranted:
			if len(f) < grantedSize {
				return used, nil
			}
			token, owner := binary.BigEndian.Uint64(f[1:]), binary.BigEndian.Uint64(f[9:])
			if i := int(owner & 4095); i < len(c.slots) { // the low 12 bits are the slot's index
				s = &c.slots[i]
			}
			isAwaited := s != nil && s.state == awaitingGrant && s.owner == owner
			isRightGrant := isAwaited && token != 0 && key(f[17:17+keySize]) == s.key
			if !isRightGrant || f[grantedSize-1] != '\n' {
				return used, unexpected(f, s)
			}
			s.token = token
			if err := c.granted(s); err != nil {
				return used, err
			}
			used += grantedSize
		case codec.OpReleased:
			if len(f) < releasedSize {
				return used, nil
			}
			s = c.releasing(f[9:9+keySize], binary.BigEndian.Uint64(f[1:]))
			if s == nil || f[releasedSize-1] != '\n' {
				return used, unexpected(f, s)
			}
			c.released(s)
			used += releasedSize
		case codec.OpMoved, codec.OpLeader, codec.OpError:
			if f[len(f)-1] != '\n' {
				return used, nil
			}
			err := unexpected(f, nil)
			if codec.Op(f[0]) != codec.OpError || string(f) == "Eno_leader\n" {
				err = fmt.Errorf("%w: %w", errLeadershipLost, err)
			}
			return used, err
		default:
			return used, unexpected(f, nil)
		}
	}
	return used, nil
}

// releasing returns the slot that is releasing key k with token, or nil.
func (c *conn) releasing(k []byte, token uint64) *slot {
	if c.g.contended == 0 {
		if s := c.slotOf(k); s != nil && s.state == awaitingRelease && s.token == token && key(k) == s.key {
			return s
		}
		return nil
	}
	for i := range c.slots { // several slots share a key
		if s := &c.slots[i]; s.state == awaitingRelease && s.token == token && key(k) == s.key {
			return s
		}
	}
	return nil
}
