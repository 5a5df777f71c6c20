package bench

import (
	"io"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// socket is a connection that has completed its handshake.
type socket struct {
	fd  int          // non-blocking; with TLS, the plaintext end of a bridge
	tcp *net.TCPConn // the connection under TLS; nil without TLS
}

var noSocket = socket{fd: -1}

// resetOnClose makes the close send a reset. After an orderly close the local port stays in TIME_WAIT for a minute,
// and a few runs use up all ports. A reset discards what the server has not received yet, such as a release behind
// a cut link, so it is only for a connection with no request in flight.
func (s socket) resetOnClose() {
	if s.tcp != nil {
		_ = s.tcp.SetLinger(0)
		return
	}
	_ = unix.SetsockoptLinger(s.fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
}

// discard closes a socket that no worker has used.
func (s socket) discard() {
	if s != noSocket {
		s.resetOnClose()
		_ = unix.Close(s.fd)
	}
}

// bridges gives TLS connections plaintext descriptors, since the engine handles only raw descriptors. Each is one end
// of a socket pair, and two goroutines copy between the other end and the TLS connection.
type bridges struct {
	copying sync.WaitGroup
	mu      sync.Mutex
	conns   []*net.TCPConn
}

// lastWriteTimeout is how long the bridges may take to send their last requests, once the descriptors are closed.
const lastWriteTimeout = time.Second

// add bridges conn, which runs over tcp.
func (b *bridges) add(conn net.Conn, tcp *net.TCPConn) (socket, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return noSocket, err
	}
	near, far := socket{fd: pair[0], tcp: tcp}, os.NewFile(uintptr(pair[1]), "far")
	inner, err := net.FileConn(far)
	far.Close()
	if err == nil {
		err = unix.SetNonblock(near.fd, true)
	}
	if err != nil {
		near.discard()
		return noSocket, err
	}
	// When either side closes, close both.
	carry := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src)
		_ = dst.Close()
		_ = src.Close()
	}
	b.copying.Go(func() { carry(conn, inner) })
	b.copying.Go(func() { carry(inner, conn) })
	b.mu.Lock()
	defer b.mu.Unlock()
	b.conns = append(b.conns, tcp)
	return near, nil
}

// wait returns when all bridges have ended. Their descriptors must be closed. It breaks off a write to a server that
// does not read, which would otherwise hold back the result.
func (b *bridges) wait() {
	timer := time.AfterFunc(lastWriteTimeout, b.closeAll)
	defer timer.Stop()
	b.copying.Wait()
}

func (b *bridges) closeAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, tcp := range b.conns {
		_ = tcp.Close()
	}
}
