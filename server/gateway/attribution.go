package gateway

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"

	"ticketing.example/codec"
	"ticketing.example/internal/config/access"
)

// All HTTP requests share one connection to the leader, yet operators should see which user and which holder
// name each lock belongs to. A hello frame names the holder for the requests that follow it. The HTTP caller
// chooses that name, and it may fill the frame, so the user travels in a separate hello just before it
// (docs/reference/protocol-extensions.md, E12.6).
//
// The Go client knows only holder names. So the gateway gives it a numeric handle as the name, and
// attributingConn replaces each hello that carries a handle with the two real hellos.

// holderTable maps the handles of the requests in progress to their holders.
type holderTable struct {
	last     atomic.Uint64 // handles are never reused, because the client sends a hello only when the name changes
	byHandle sync.Map      // string -> holder
}

type holder struct{ user, name string }

// clientNameFor returns the holder name to give the Go client: a handle with ACCESS_FILE, otherwise the real
// name. It is valid until done is called.
func (g *Gateway) clientNameFor(r *http.Request, req *request) (name string, done func()) {
	if g.cfg.Access == nil {
		return req.holder(r), func() {}
	}
	handle := strconv.FormatUint(g.holders.last.Add(1), 10)
	g.holders.byHandle.Store(handle, holder{req.user(), req.holder(r)})
	return handle, func() { g.holders.byHandle.Delete(handle) }
}

// attributingConn wraps the connection to the leader on a server with users (ACCESS_FILE). It rewrites
// outgoing hellos, and delays probes, a waiting client's no-op requests (probes.go).
type attributingConn struct {
	net.Conn
	g      *Gateway
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	writing chan struct{} // a mutex for the fields below, held during a write, which may block
	parser  codec.Wire
	out     []byte
}

func (g *Gateway) newAttributingConn(conn net.Conn) *attributingConn {
	c := &attributingConn{Conn: conn, g: g, writing: make(chan struct{}, 1), parser: codec.Wire{Extends: true}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func (c *attributingConn) lock()   { c.writing <- struct{}{} }
func (c *attributingConn) unlock() { <-c.writing }

// Close implements net.Conn.
func (c *attributingConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}

// Write implements net.Conn. The client writes whole frames.
func (c *attributingConn) Write(frames []byte) (int, error) {
	c.lock()
	defer c.unlock()
	c.out = c.out[:0]
	var command codec.Command
	var scratch []byte
	for rest := frames; len(rest) > 0; {
		size, _ := c.parser.Parse(rest, &command, &scratch)
		if size == 0 {
			c.out = append(c.out, rest...)
			break
		}
		if command.Verb == codec.VerbHello {
			c.appendHellos(command.Keys)
		} else if !c.queueProbe(&command, rest[:size]) {
			c.out = append(c.out, rest[:size]...)
		}
		rest = rest[size:]
	}
	if len(c.out) == 0 {
		return len(frames), nil
	}
	n, err := c.Conn.Write(c.out)
	if n > 0 { // after a partial write, report all: the client treats unwritten frames as certainly not executed
		n = len(frames)
	}
	return n, err
}

// appendHellos appends the user's hello and the holder's hello for one hello of the client. A hello without a
// known handle opens the connection or is a ping, and gets the gateway's own name.
func (c *attributingConn) appendHellos(text []byte) {
	id, handle, _ := codec.ParseHello(text)
	h := holder{name: c.g.cfg.Name}
	if known, ok := c.g.holders.byHandle.Load(handle); ok {
		h = known.(holder)
	}
	if h.user != "" {
		c.out = codec.AppendHello(c.out, access.UserHello, h.user)
	}
	c.out = codec.AppendHello(c.out, id, h.name)
}

// CloseWrite half-closes the connection.
func (c *attributingConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Close()
}
