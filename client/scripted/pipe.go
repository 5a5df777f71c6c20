package scripted

import (
	"errors"
	"net"
	"time"
)

// duplex is an in-memory connection that supports a half-close, like TCP. It uses one net.Pipe per direction.
type duplex struct {
	net.Conn // the incoming direction
	out      net.Conn
}

// pipe returns both ends of a connection.
func pipe() (here, there net.Conn) {
	toHere, fromThere := net.Pipe()
	toThere, fromHere := net.Pipe()
	return &duplex{toHere, fromHere}, &duplex{toThere, fromThere}
}

func (d *duplex) Write(b []byte) (int, error) { return d.out.Write(b) }

func (d *duplex) CloseWrite() error { return d.out.Close() }

func (d *duplex) Close() error { return errors.Join(d.out.Close(), d.Conn.Close()) }

func (d *duplex) SetWriteDeadline(t time.Time) error { return d.out.SetWriteDeadline(t) }

func (d *duplex) SetDeadline(t time.Time) error {
	return errors.Join(d.Conn.SetReadDeadline(t), d.out.SetWriteDeadline(t))
}
