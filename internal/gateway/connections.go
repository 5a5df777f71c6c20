package gateway

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"

	"golang.org/x/sys/unix"
)

// connections bounds the open connections. At the limit, a new one evicts the one that has been
// without a valid request for longest, so idle and slow callers cannot keep a release out.
type connections struct {
	limit int

	mu        sync.Mutex
	open      map[net.Conn]*list.Element // the element is not in evictable while a request is executed
	evictable list.List                  // of net.Conn, oldest first
}

// follow is an http.Server's ConnState.
func (c *connections) follow(conn net.Conn, state http.ConnState) {
	if state == http.StateActive { // the rest of the request may never come
		return
	}
	evicted := c.update(conn, state)
	if encrypted, ok := evicted.(*tls.Conn); ok {
		evicted = encrypted.NetConn() // a TLS alert could block
	}
	if evicted != nil {
		evicted.Close()
	}
}

func (c *connections) update(conn net.Conn, state http.ConnState) (evicted net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil {
		c.open = map[net.Conn]*list.Element{}
	}
	e, known := c.open[conn]
	if known {
		c.evictable.Remove(e)
		delete(c.open, conn)
	}
	if state == http.StateNew || state == http.StateIdle && known {
		c.open[conn] = c.evictable.PushBack(conn)
	}
	if len(c.open) > c.limit {
		evicted = c.evictable.Remove(c.evictable.Front()).(net.Conn)
		delete(c.open, evicted)
	}
	return evicted
}

type connKey struct{}

func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// protect keeps the connection of r from eviction until r is answered.
func (c *connections) protect(r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, known := c.open[r.Context().Value(connKey{}).(net.Conn)]; known {
		c.evictable.Remove(e)
	}
}

// hungUp reports whether the caller has closed its connection. A write would still succeed, and
// net/http cancels the request only once its background read has run.
func hungUp(r *http.Request) (closed bool) {
	conn := r.Context().Value(connKey{})
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	socket, ok := conn.(*net.TCPConn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
			closed = n > 0
		})
	}
	return closed || err != nil
}
