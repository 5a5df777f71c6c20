package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"net"
	"strconv"
	"strings"
)

// setDelProtocol is the usual Redis lock, acquired by SET with NX and PX. It is released by DEL, which is
// cheapest but does not check the owner, or by a Lua script that does.
type setDelProtocol struct {
	checksOwner bool   // it releases with the script
	scriptSHA   string // the script's SHA-1, once prepare has loaded it
}

// compareAndDelete is the unlock script that Redis' documentation recommends.
const compareAndDelete = `if redis.call("get",KEYS[1])==ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`

func newSetDel() protocol { return &setDelProtocol{} }
func newLua() protocol    { return &setDelProtocol{checksOwner: true} }

// prepare loads the script.
func (p *setDelProtocol) prepare(conn net.Conn, _ *generator) error {
	if !p.checksOwner {
		return nil
	}
	fmt.Fprintf(conn, "*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n$%d\r\n%s\r\n", len(compareAndDelete), compareAndDelete)
	reader := bufio.NewReader(conn)
	if _, err := reader.ReadString('\n'); err != nil {
		return err
	}
	sha, err := reader.ReadString('\n')
	p.scriptSHA = strings.TrimSpace(sha)
	if err == nil && len(p.scriptSHA) != 40 {
		err = fmt.Errorf("SCRIPT LOAD: %q", sha)
	}
	return err
}

func (p *setDelProtocol) appendAcquire(dst []byte, c *conn, s *slot) []byte {
	c.expect(s)
	dst = append(dst, "*6\r\n$3\r\nSET\r\n$24\r\n"...)
	dst = append(dst, s.key[:]...)
	dst = append(dst, "\r\n$8\r\n"...)
	dst = binary.BigEndian.AppendUint64(dst, s.owner)
	dst = append(dst, "\r\n$2\r\nNX\r\n$2\r\nPX\r\n$6\r\n"...)
	dst = strconv.AppendInt(dst, 1000*int64(max(c.g.lease, 100)), 10) // ms; must have six digits to match the $6 above
	return append(dst, "\r\n"...)
}

func (p *setDelProtocol) appendRelease(dst []byte, c *conn, s *slot) []byte {
	c.expect(s)
	if !p.checksOwner {
		dst = append(dst, "*2\r\n$3\r\nDEL\r\n$24\r\n"...)
		dst = append(dst, s.key[:]...)
		return append(dst, "\r\n"...)
	}
	dst = append(dst, "*5\r\n$7\r\nEVALSHA\r\n$40\r\n"...)
	dst = append(dst, p.scriptSHA...)
	dst = append(dst, "\r\n$1\r\n1\r\n$24\r\n"...)
	dst = append(dst, s.key[:]...)
	dst = append(dst, "\r\n$8\r\n"...)
	dst = binary.BigEndian.AppendUint64(dst, s.owner)
	return append(dst, "\r\n"...)
}

// parse relies on Redis answering in request order.
func (p *setDelProtocol) parse(c *conn, b []byte) (used int, err error) {
	const granted, released = "+OK\r\n", ":1\r\n"
	for used < len(b) {
		s := c.first()
		if s == nil {
			return used, unexpected(b[used:], nil)
		}
		want := released
		if s.state == awaitingGrant {
			want = granted
		}
		if n := min(len(b)-used, len(want)); string(b[used:used+n]) != want[:n] {
			return used, unexpected(b[used:], s)
		} else if n < len(want) {
			return used, nil
		}
		c.head++
		used += len(want)
		if s.state == awaitingGrant {
			if err := c.granted(s); err != nil {
				return used, err
			}
		} else {
			c.released(s)
		}
	}
	return used, nil
}

// blpopProtocol builds a queueing lock from a Redis list with one element: BLPOP acquires it, and RPUSH hands
// it over. BLPOP blocks its connection, so a connection has only one slot (request in flight).
type blpopProtocol struct{}

func newBlpop() protocol { return blpopProtocol{} }

// prepare puts the one element into each list.
func (blpopProtocol) prepare(conn net.Conn, g *generator) error {
	reader := bufio.NewReader(conn)
	for i := range g.contended {
		k := g.contendedKey(i)
		fmt.Fprintf(conn, "*3\r\n$5\r\nRPUSH\r\n$24\r\n%s\r\n$1\r\n1\r\n", k[:])
		if line, err := reader.ReadString('\n'); err != nil || line != ":1\r\n" {
			return fmt.Errorf("RPUSH: %q %v", line, err)
		}
	}
	return nil
}

func (blpopProtocol) appendAcquire(dst []byte, c *conn, s *slot) []byte {
	dst = append(dst, "*3\r\n$5\r\nBLPOP\r\n$24\r\n"...)
	dst = append(dst, s.key[:]...)
	return append(dst, "\r\n$1\r\n0\r\n"...)
}

func (blpopProtocol) appendRelease(dst []byte, c *conn, s *slot) []byte {
	dst = append(dst, "*3\r\n$5\r\nRPUSH\r\n$24\r\n"...)
	dst = append(dst, s.key[:]...)
	return append(dst, "\r\n$1\r\n1\r\n"...)
}

func (blpopProtocol) parse(c *conn, b []byte) (used int, err error) {
	const popped = len("*2\r\n$24\r\n") + keySize + len("\r\n$1\r\n1\r\n") // BLPOP's reply; the key starts at byte 9
	s := &c.slots[0]
	switch {
	case s.state == awaitingRelease && len(b) >= 4:
		if string(b) != ":1\r\n" {
			return 0, unexpected(b, s)
		}
		c.released(s)
		return 4, nil
	case s.state == awaitingGrant && len(b) >= popped:
		if len(b) != popped || key(b[9:9+keySize]) != s.key {
			return 0, unexpected(b, s)
		}
		return popped, c.granted(s)
	}
	return 0, nil
}
