package gateway

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"

	"ticketing.example/codec"
	"ticketing.example/internal/access"
)

// A holder's name may fill a hello, and its caller chooses it. So the user travels in a hello of its
// own, ahead of that one (E12.6). The client knows only names. It gets a handle as the name, and the
// connection replaces the hello that has the handle by those two.

// holderTable are those of the requests in progress.
type holderTable struct {
	last     atomic.Uint64 // no handle is used twice: the client sends a hello only when the name changes
	byHandle sync.Map      // of holder
}

type holder struct{ user, name string }

// clientNameFor returns the name to give the client for a request. It is valid until done is called.
func (g *Gateway) clientNameFor(r *http.Request, req *request) (name string, done func()) {
	if g.cfg.Access == nil {
		return req.holder(r), func() {}
	}
	handle := strconv.FormatUint(g.holders.last.Add(1), 10)
	g.holders.byHandle.Store(handle, holder{req.user(), req.holder(r)})
	return handle, func() { g.holders.byHandle.Delete(handle) }
}

// attributingConn is the connection to the leader on a server with ACCESS_FILE.
type attributingConn struct {
	net.Conn
	g      *Gateway
	ctx    context.Context // done after Close
	cancel context.CancelFunc

	writing chan struct{} // has an item during a write, which may block; it guards the fields below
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
	if n > 0 { // the client takes what is not counted as certainly not executed
		n = len(frames)
	}
	return n, err
}

// appendHellos translates a hello. One without a handle in use is the first, or a ping.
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
