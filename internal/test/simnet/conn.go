package simnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Each end notices a dropped connection after one of these times: the server by its TCP_USER_TIMEOUT, and the
// client by the keep-alive of a dialer with Go's defaults.
const (
	ServerTimeout = 60 * time.Second
	ClientTimeout = 150 * time.Second
)

type packet struct {
	data     []byte
	fin, rst bool
}

// Conn is one end of a connection.
type Conn struct {
	Name string // the name given to Dial, for traces

	net          *Network
	addr         netip.AddrPort
	peer         *Conn
	changed      sync.Cond // wakes Read
	inFlight     []packet  // packets in flight to this end
	stalledUntil time.Time // no packet is delivered to this end before this time
	received     []byte
	deadline     time.Time   // the read deadline; zero means none
	alarm        *time.Timer // wakes Read at the deadline
	broken       error

	eof, closed bool
	muted       bool // nothing more leaves this end
}

func (c *Conn) send(p packet) {
	if c.muted {
		return
	}
	if n := len(p.data); n > 1 && c.net.random.IntN(10) == 0 {
		at := 1 + c.net.random.IntN(n-1)
		c.send(packet{data: p.data[:at]})
		p.data = p.data[at:]
	}
	c.peer.inFlight = append(c.peer.inFlight, p)
	time.AfterFunc(c.net.latency(c.addr.Addr(), c.peer.addr.Addr()), c.peer.arrive)
}

// arrive delivers the oldest packet.
func (c *Conn) arrive() {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if wait := max(time.Until(c.stalledUntil), c.net.outage(c.addr.Addr(), c.peer.addr.Addr())); wait > 0 {
		time.AfterFunc(wait, c.arrive)
		return
	}
	p := c.inFlight[0]
	c.inFlight = c.inFlight[1:]
	switch {
	case c.broken != nil:
	case p.rst:
		c.broken = syscall.ECONNRESET
	case c.closed && len(p.data) > 0:
		c.abort()
	default:
		c.received, c.eof = append(c.received, p.data...), c.eof || p.fin
	}
	c.changed.Broadcast()
}

func (c *Conn) abort() {
	c.send(packet{rst: true})
	c.broken, c.muted = syscall.ECONNRESET, true
	c.changed.Broadcast()
}

// Reset breaks this end now. The other end gets what is in flight, and then a reset.
func (c *Conn) Reset() {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.abort()
}

// ResetBoth breaks both ends now, as a proxy between them does when it restarts.
func (c *Conn) ResetBoth() {
	c.Reset()
	c.peer.Reset()
}

// Stall delays all bytes from this end, towards it, or both.
func (c *Conn) Stall(d time.Duration, from, towards bool) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if from {
		c.peer.stalledUntil = later(c.peer.stalledUntil, d)
	}
	if towards {
		c.stalledUntil = later(c.stalledUntil, d)
	}
}

// Drop discards all that is sent from now on, like a NAT that has forgotten the connection. Call
// it on the client's end.
func (c *Conn) Drop() {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.muted, c.peer.muted = true, true
	time.AfterFunc(ClientTimeout, c.timeOut)
	time.AfterFunc(ServerTimeout, c.peer.timeOut)
}

func (c *Conn) timeOut() {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.broken = syscall.ETIMEDOUT
	c.changed.Broadcast()
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for ; ; c.changed.Wait() {
		switch {
		case c.closed:
			return 0, net.ErrClosed
		case !c.deadline.IsZero() && !time.Now().Before(c.deadline):
			return 0, os.ErrDeadlineExceeded
		case len(c.received) > 0:
			n := copy(b, c.received)
			c.received = c.received[n:]
			return n, nil
		case c.broken != nil:
			return 0, c.broken
		case c.eof:
			return 0, io.EOF
		}
	}
}

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed || c.broken != nil {
		return 0, syscall.EPIPE
	}
	c.send(packet{data: slices.Clone(b)})
	return len(b), nil
}

// CloseWrite sends a FIN.
func (c *Conn) CloseWrite() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.send(packet{fin: true})
	return nil
}

// Close sends a reset if bytes are unread, and otherwise a FIN.
func (c *Conn) Close() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if !c.closed {
		c.send(packet{fin: true, rst: len(c.received) > 0})
	}
	c.closed = true
	c.changed.Broadcast()
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.alarm != nil {
		c.alarm.Stop()
	}
	c.deadline = t
	c.changed.Broadcast()
	if wait := time.Until(t); wait > 0 {
		c.alarm = time.AfterFunc(wait, func() {
			c.net.mu.Lock()
			defer c.net.mu.Unlock()
			c.changed.Broadcast()
		})
	}
	return nil
}

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(time.Time) error { return nil }

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.addr) }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.peer.addr) }
