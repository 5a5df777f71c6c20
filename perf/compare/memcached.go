package main

import (
	"encoding/binary"
	"strconv"
)

// memcachedProtocol implements protocol (protocol.go) for memcached. It locks with add, which fails if the key
// exists, and unlocks with delete, which does not check the owner.
type memcachedProtocol struct{}

func newMemcached() protocol { return memcachedProtocol{} }

// appendAcquire appends "add KEY FLAGS EXPIRY_SECONDS LENGTH", and the acquire's ID as the value.
func (memcachedProtocol) appendAcquire(dst []byte, c *conn, s *slot) []byte {
	c.expect(s)
	dst = append(dst, "add "...)
	dst = append(dst, s.key[:]...)
	dst = append(dst, " 0 "...)
	dst = strconv.AppendInt(dst, int64(c.g.lease), 10)
	dst = append(dst, " 8\r\n"...)
	dst = binary.BigEndian.AppendUint64(dst, s.owner)
	return append(dst, "\r\n"...)
}

func (memcachedProtocol) appendRelease(dst []byte, c *conn, s *slot) []byte {
	c.expect(s)
	dst = append(dst, "delete "...)
	dst = append(dst, s.key[:]...)
	return append(dst, "\r\n"...)
}

func (memcachedProtocol) parse(c *conn, b []byte) (int, error) {
	return parseInOrder(c, b, "STORED\r\n", "DELETED\r\n")
}
