package transport

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"syscall"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A PeerConn is a non-blocking TCP connection that carries length-prefixed Raft messages in both directions. The
// Raft goroutine reads and writes the socket itself, through a Mesh, so a message needs no goroutine switch.
//
// Outgoing messages are encoded into the buffer frames. flush moves them to the buffer out, through TLS if it is
// used, and writes as much of out as the socket accepts.
type PeerConn struct {
	To  uint64    // ID of the other node
	fd  int       // -1 after Close
	tls *tls.Conn // nil without TLS

	frames         []byte // encoded messages that have not been flushed
	urgent         bool   // a message in frames must not be delayed, or out is not empty
	out            []byte // bytes for the socket
	blocked        bool   // the last write left bytes in out
	watchingOutput bool   // epoll is watching for writability
	in             []byte // received bytes that are not parsed yet
	readBudget     int    // bytes that the current call of receive may still read

	counted tcpCounters // the last reading of Mesh.countTraffic
	closed  atomic.Bool
}

const (
	frameHead     = 4        // bytes of the length prefix
	maxFrame      = 64 << 20 // bytes of a message; enough for the largest snapshot
	readAhead     = 16 << 10 // minimum free buffer space for a read
	maxIdleBuffer = 64 << 10 // an empty buffer with more capacity is released

	// MaxQueued is the number of unsent bytes at which a connection drops further messages, which Raft
	// retransmits. It is twice what Raft keeps in flight to a follower.
	MaxQueued = 8 << 20

	// maxReceive limits the bytes that one call of receive reads, so that a peer that sends continuously
	// cannot starve the ticks and the other peers.
	maxReceive = 256 << 10
)

// add queues a message, and reports false if it was dropped.
func (pc *PeerConn) add(m *raftpb.Message) bool {
	if len(pc.frames)+len(pc.out) >= MaxQueued {
		return false
	}
	at := len(pc.frames)
	b, err := proto.MarshalOptions{}.MarshalAppend(append(pc.frames, make([]byte, frameHead)...), m)
	size := len(b) - at - frameHead
	if err != nil || size > maxFrame {
		return false
	}
	binary.BigEndian.PutUint32(b[at:], uint32(size))
	pc.frames = b
	return true
}

// flush writes as much as the socket accepts. The rest waits for the next flush.
func (pc *PeerConn) flush() error {
	if len(pc.frames) > 0 {
		if pc.tls != nil {
			if _, err := pc.tls.Write(pc.frames); err != nil { // socket.Write appends the ciphertext to out
				return err
			}
		} else {
			pc.out = append(pc.out, pc.frames...)
		}
		pc.frames = resetBuffer(pc.frames)
	}
	if len(pc.out) == 0 {
		return nil
	}
	n, errno := writeRaw(pc.fd, pc.out)
	if errno != 0 && errno != syscall.EAGAIN && errno != syscall.EINTR {
		return errno
	}
	switch {
	case n < len(pc.out):
		pc.out = pc.out[n:]
	case pc.blocked: // out is the tail of a larger buffer, so release it
		pc.out = nil
	default:
		pc.out = resetBuffer(pc.out)
	}
	pc.blocked = len(pc.out) > 0
	pc.urgent = pc.blocked
	return nil
}

// stalled reports whether TCP is retransmitting, which it does with exponential backoff.
func (pc *PeerConn) stalled() bool { return retransmits(pc.fd) }

// resetBuffer empties b, and releases its memory if a burst has made it large.
func resetBuffer(b []byte) []byte {
	if cap(b) > maxIdleBuffer {
		return nil
	}
	return b[:0]
}

// receive reads up to maxReceive bytes, and passes each complete message to take. epoll reports any remaining
// bytes again.
func (pc *PeerConn) receive(take func(*raftpb.Message)) error {
	pc.readBudget = maxReceive
	for {
		if free := cap(pc.in) - len(pc.in); free < readAhead {
			pc.in = append(make([]byte, 0, 2*cap(pc.in)+readAhead), pc.in...)
		}
		room := pc.in[len(pc.in):cap(pc.in)]
		n, err := pc.read(room)
		if n > 0 {
			pc.in = pc.in[:len(pc.in)+n]
			if err := pc.parse(take); err != nil {
				return err
			}
		}
		switch {
		case err == errWouldBlock:
			return nil
		case err != nil:
			return err
		case n < len(room) && pc.tls == nil: // without TLS, a short read has drained the socket
			return nil
		}
	}
}

func (pc *PeerConn) read(b []byte) (int, error) {
	if pc.tls != nil {
		return pc.tls.Read(b) // calls readSocket through socket.Read
	}
	return pc.readSocket(b)
}

func (pc *PeerConn) readSocket(b []byte) (int, error) {
	if pc.readBudget == 0 {
		return 0, errWouldBlock
	}
	n, errno := readRaw(pc.fd, b[:min(len(b), pc.readBudget)])
	pc.readBudget -= n
	switch {
	case errno == syscall.EAGAIN || errno == syscall.EINTR:
		return 0, errWouldBlock
	case errno != 0:
		return 0, errno
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// parse passes the complete messages in pc.in to take, and keeps the remainder.
func (pc *PeerConn) parse(take func(*raftpb.Message)) error {
	at := 0
	for len(pc.in)-at >= frameHead {
		size := int(binary.BigEndian.Uint32(pc.in[at:]))
		if size > maxFrame {
			return fmt.Errorf("a message of %d bytes; the limit is %d", size, maxFrame)
		}
		end := at + frameHead + size
		if len(pc.in) < end {
			break
		}
		m := &raftpb.Message{}
		if err := proto.Unmarshal(pc.in[at+frameHead:end], m); err != nil {
			return err
		}
		take(m)
		at = end
	}
	switch at {
	case 0: // no message is complete yet, so nothing needs to move
	case len(pc.in):
		pc.in = resetBuffer(pc.in)
	default:
		pc.in = append(pc.in[:0], pc.in[at:]...)
	}
	return nil
}

// Closed reports whether the connection is closed. Any goroutine may call it.
func (pc *PeerConn) Closed() bool { return pc.closed.Load() }

// Close closes the connection. For one that is in a Mesh, use Mesh.Disconnect.
func (pc *PeerConn) Close() {
	if pc.fd >= 0 {
		closeRaw(pc.fd)
		pc.fd = -1
		pc.closed.Store(true)
	}
}

// errWouldBlock is returned by a read when no data is available. It must be a temporary net.Error, because
// crypto/tls treats any other read error as permanent.
var errWouldBlock error = wouldBlockError{}

type wouldBlockError struct{}

func (wouldBlockError) Error() string   { return "read timed out" }
func (wouldBlockError) Timeout() bool   { return true }
func (wouldBlockError) Temporary() bool { return true }

// socket is the net.Conn underneath TLS. During the handshake it uses the embedded Conn. Once it belongs to a
// PeerConn, it reads that descriptor without blocking, and appends writes to PeerConn.out.
type socket struct {
	net.Conn
	peerConn *PeerConn // nil during the handshake
}

func (s *socket) Read(b []byte) (int, error) {
	if s.peerConn != nil {
		return s.peerConn.readSocket(b)
	}
	return s.Conn.Read(b)
}

func (s *socket) Write(b []byte) (int, error) {
	if s.peerConn != nil {
		s.peerConn.out = append(s.peerConn.out, b...)
		return len(b), nil
	}
	return s.Conn.Write(b)
}

// TLSClient is tls.Client for a connection that can become a PeerConn.
func TLSClient(conn net.Conn, cfg *tls.Config) *tls.Conn { return tls.Client(&socket{Conn: conn}, cfg) }

// TLSListener is tls.NewListener for connections that can become PeerConns.
func TLSListener(ln net.Listener, cfg *tls.Config) net.Listener {
	return tls.NewListener(socketListener{ln}, cfg)
}

type socketListener struct{ net.Listener }

func (l socketListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &socket{Conn: c}, nil
}

// NewPeerConn converts conn into a PeerConn with a duplicate descriptor, which Go's poller does not watch. It
// always closes conn.
func NewPeerConn(to uint64, conn net.Conn) (*PeerConn, error) {
	pc := &PeerConn{To: to, fd: -1}
	below := conn
	if c, ok := conn.(*tls.Conn); ok {
		pc.tls, below = c, c.NetConn()
	}
	s, _ := below.(*socket)
	if s != nil {
		below = s.Conn
	}
	defer below.Close()
	tcp, ok := below.(*net.TCPConn)
	if !ok {
		return nil, errors.New("not a TCP connection")
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil, err
	}
	if failed := raw.Control(func(fd uintptr) { pc.fd, err = duplicate(fd) }); failed != nil {
		return nil, failed
	}
	if err != nil {
		return nil, err
	}
	if s != nil {
		s.peerConn = pc
	}
	return pc, nil
}
