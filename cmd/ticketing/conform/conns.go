package conform

import (
	"net"
	"slices"
	"sync"
	"time"

	"ticketing.example/codec"
)

// This file has net.Conn wrappers that distort how a server's replies reach the client.

// delayedConn delivers the server's writes and closes after a fixed delay, in order.
type delayedConn struct {
	*net.TCPConn
	delay time.Duration

	mu    sync.Mutex
	queue []delayedWrite
	wake  chan struct{} // capacity 1
}

// delayedWrite is a queued write, half-close or close.
type delayedWrite struct {
	at         time.Time
	bytes      []byte
	end        func() error // closes the connection or its write side; nil for a write
	closesConn bool
}

func delayReplies(delay time.Duration) func(net.Conn) net.Conn {
	return func(conn net.Conn) net.Conn {
		c := &delayedConn{TCPConn: conn.(*net.TCPConn), delay: delay, wake: make(chan struct{}, 1)}
		go c.deliver()
		return c
	}
}

func (c *delayedConn) push(s delayedWrite) {
	s.at = time.Now().Add(c.delay)
	c.mu.Lock()
	c.queue = append(c.queue, s)
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *delayedConn) deliver() {
	for {
		c.mu.Lock()
		if len(c.queue) == 0 {
			c.mu.Unlock()
			<-c.wake
			continue
		}
		next := c.queue[0]
		c.queue = c.queue[1:]
		c.mu.Unlock()
		time.Sleep(time.Until(next.at))
		if next.end != nil {
			_ = next.end()
		} else {
			_, _ = c.TCPConn.Write(next.bytes) // the client may have closed
		}
		if next.closesConn {
			return
		}
	}
}

func (c *delayedConn) Write(b []byte) (int, error) {
	c.push(delayedWrite{bytes: slices.Clone(b)})
	return len(b), nil
}

// SetWriteDeadline does nothing. When TLS closes, it sets a deadline in the past, which would drop the writes
// that are still queued.
func (c *delayedConn) SetWriteDeadline(time.Time) error { return nil }

func (c *delayedConn) CloseWrite() error {
	c.push(delayedWrite{end: c.TCPConn.CloseWrite})
	return nil
}

func (c *delayedConn) Close() error {
	c.push(delayedWrite{end: c.TCPConn.Close, closesConn: true})
	return nil
}

type bytewiseConn struct{ *net.TCPConn }

func bytewise(conn net.Conn) net.Conn { return bytewiseConn{conn.(*net.TCPConn)} }

func (p bytewiseConn) Write(b []byte) (int, error) {
	for i := range b {
		if _, err := p.TCPConn.Write(b[i : i+1]); err != nil {
			return i, err
		}
		time.Sleep(100 * time.Microsecond) // usually lets the client read each byte separately
	}
	return len(b), nil
}

// grantDelayingConn withholds a grant, and sends it just before the next "not held" reply. That reply answers a
// probe, the dummy release that a waiting client sends to bound the start of its lease (§2.11).
type grantDelayingConn struct {
	*net.TCPConn
	grant []byte
}

func delayGrantUntilProbe(conn net.Conn) net.Conn {
	return &grantDelayingConn{TCPConn: conn.(*net.TCPConn)}
}

func (h *grantDelayingConn) Write(b []byte) (int, error) {
	switch codec.Op(b[0]) {
	case codec.OpGranted:
		h.grant = slices.Clone(b)
		return len(b), nil
	case codec.OpNotHeld:
		_, err := h.TCPConn.Write(append(h.grant, b...))
		h.grant = nil
		return len(b), err
	}
	return h.TCPConn.Write(b)
}
