package tlsrecord

import (
	"io"
	"net"
	"time"

	"github.com/valyala/bytebufferpool"
)

// Buffers is a pool of memory for output.
type Buffers interface {
	Get() *bytebufferpool.ByteBuffer
	Put(*bytebufferpool.ByteBuffer)
}

// pipe is the net.Conn beneath the tls.Conn. During the handshake it forwards to the socket. Afterwards it
// reads from and writes to memory, so that crypto/tls never blocks the event loop.
type pipe struct {
	socket  io.ReadWriter // nil after the handshake
	in      []byte        // one record to decrypt
	out     *bytebufferpool.ByteBuffer
	buffers Buffers
}

// errNoRecord is returned by a read past the current record. It is a temporary net.Error, because crypto/tls
// treats any other error as permanent and fails the connection.
var errNoRecord error = noRecord{}

type noRecord struct{}

func (noRecord) Error() string   { return "no further record is there" }
func (noRecord) Timeout() bool   { return true }
func (noRecord) Temporary() bool { return true }

// Read implements net.Conn.
func (p *pipe) Read(b []byte) (int, error) {
	if p.socket != nil {
		return p.socket.Read(b)
	}
	if len(p.in) == 0 {
		return 0, errNoRecord
	}
	n := copy(b, p.in)
	p.in = p.in[n:]
	return n, nil
}

// Write implements net.Conn.
func (p *pipe) Write(b []byte) (int, error) {
	if p.socket != nil {
		return p.socket.Write(b)
	}
	if p.out == nil {
		p.out = p.buffers.Get()
	}
	return p.out.Write(b)
}

// The rest of net.Conn. crypto/tls sets a deadline before close_notify; writing to
// memory does not wait.

func (*pipe) Close() error                     { return nil }
func (*pipe) LocalAddr() net.Addr              { return nil }
func (*pipe) RemoteAddr() net.Addr             { return nil }
func (*pipe) SetDeadline(time.Time) error      { return nil }
func (*pipe) SetReadDeadline(time.Time) error  { return nil }
func (*pipe) SetWriteDeadline(time.Time) error { return nil }
