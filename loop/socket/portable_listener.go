//go:build !linux || portable

package socket

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"time"
)

// ListenTCP opens the listener for Listen. A simulation replaces it with its own network, whose connections
// must have CloseWrite, and a *net.TCPAddr as their remote address.
var ListenTCP = func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

// Listener is a listening TCP socket. Its Accept returns emulated descriptors (see portable.go).
type Listener struct{ port net.Listener }

// Listen binds addr.
func Listen(addr string) (*Listener, error) {
	port, err := ListenTCP(addr)
	if err != nil {
		return nil, err
	}
	return &Listener{port}, nil
}

// Addr is the address that was bound.
func (ln *Listener) Addr() net.Addr { return ln.port.Addr() }

// Close closes the listener, which unblocks Accept.
func (ln *Listener) Close() error { return ln.port.Close() }

// Accept waits for a connection. After Close, the error is os.ErrClosed.
func (ln *Listener) Accept() (int, netip.AddrPort, error) {
	conn, err := ln.port.Accept()
	if errors.Is(err, net.ErrClosed) {
		err = os.ErrClosed
	}
	if err != nil {
		return -1, netip.AddrPort{}, err
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetWriteBuffer(sendBuffer / 2) // the kernel's buffer adds to file.out
	}
	addr := conn.RemoteAddr().(*net.TCPAddr).AddrPort()
	return open(conn.(stream)), netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()), nil
}

// Pair returns a connected pair for a client in this process: the server's descriptor and the client's
// net.Conn. It uses pipes, because another process could connect to a port.
func Pair() (int, net.Conn, error) {
	ourInput, theirOutput := net.Pipe()
	theirInput, ourOutput := net.Pipe()
	return open(duplex{ourInput, ourOutput}), duplex{theirInput, theirOutput}, nil
}

// duplex has one pipe for each direction, so that it can be half-closed.
type duplex struct {
	net.Conn // for input
	output   net.Conn
}

func (d duplex) Write(b []byte) (int, error)        { return d.output.Write(b) }
func (d duplex) CloseWrite() error                  { return d.output.Close() }
func (d duplex) Close() error                       { return errors.Join(d.Conn.Close(), d.output.Close()) }
func (d duplex) SetWriteDeadline(t time.Time) error { return d.output.SetWriteDeadline(t) }

func (d duplex) SetDeadline(t time.Time) error {
	return errors.Join(d.SetReadDeadline(t), d.SetWriteDeadline(t))
}
