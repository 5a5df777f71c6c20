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

// A Wire is a connection to another node that carries raft's messages both ways, each behind
// its length. The goroutine that drives the node reads it and writes to it, so that no other
// goroutine has to run for a message.
type PeerConn struct {
	To  uint64    // ID of the other node
	fd  int       // -1 when it is closed
	tls *tls.Conn // nil: not encrypted

	frames         []byte // messages to be sent
	urgent         bool   // one of frames must not wait, or out is not empty
	out            []byte // bytes for the socket
	backlog        bool   // the socket did not take all of out
	watchingOutput bool   // epoll reports when the socket takes more
	in             []byte // received, and not parsed yet
	readBudget     int    // bytes that receive may still read

	closed atomic.Bool // any goroutine may read it
}

const (
	frameHead     = 4        // bytes: the length of the message
	maxFrame      = 64 << 20 // bytes of a message: room for the largest snapshot
	readAhead     = 16 << 10
	maxIdleBuffer = 64 << 10 // bytes of a buffer that are kept while there is nothing in it

	// MaxQueued is at how many unsent bytes a wire drops further messages, which raft repeats. It is
	// twice what raft keeps in flight to a follower.
	MaxQueued = 8 << 20

	// maxReceive is how many bytes of a wire are read in one turn, so that a node that sends
	// without a pause does not keep this one from its ticks and from the others.
	maxReceive = 256 << 10
)

// add takes a message to be sent, and reports whether it did.
func (w *PeerConn) add(m *raftpb.Message) bool {
	if len(w.frames)+len(w.out) >= MaxQueued {
		return false
	}
	at := len(w.frames)
	b, err := proto.MarshalOptions{}.MarshalAppend(append(w.frames, make([]byte, frameHead)...), m)
	size := len(b) - at - frameHead
	if err != nil || size > maxFrame {
		return false
	}
	binary.BigEndian.PutUint32(b[at:], uint32(size))
	w.frames = b
	return true
}

// flush writes what the socket takes. The rest waits for the next flush.
func (w *PeerConn) flush() error {
	if len(w.frames) > 0 {
		if w.tls != nil {
			if _, err := w.tls.Write(w.frames); err != nil { // into out
				return err
			}
		} else {
			w.out = append(w.out, w.frames...)
		}
		w.frames = resetBuffer(w.frames)
	}
	if len(w.out) == 0 {
		return nil
	}
	n, errno := writeRaw(w.fd, w.out)
	if errno != 0 && errno != syscall.EAGAIN && errno != syscall.EINTR {
		return errno
	}
	switch {
	case n < len(w.out):
		w.out = w.out[n:]
	case w.backlog: // out is the end of a larger buffer
		w.out = nil
	default:
		w.out = resetBuffer(w.out)
	}
	w.backlog = len(w.out) > 0
	w.urgent = w.backlog
	return nil
}

// stalled reports whether TCP is retransmitting, after pauses that double each time.
func (w *PeerConn) stalled() bool { return retransmits(w.fd) }

// resetBuffer returns an empty buffer; the memory of a burst is not kept.
func resetBuffer(b []byte) []byte {
	if cap(b) > maxIdleBuffer {
		return nil
	}
	return b[:0]
}

// receive reads what has come, up to maxReceive bytes, and hands over the messages in it. What
// is left in the socket is reported again by the next wait for events.
func (w *PeerConn) receive(take func(*raftpb.Message)) error {
	w.readBudget = maxReceive
	for {
		if free := cap(w.in) - len(w.in); free < readAhead {
			w.in = append(make([]byte, 0, 2*cap(w.in)+readAhead), w.in...)
		}
		room := w.in[len(w.in):cap(w.in)]
		n, err := w.read(room)
		if n > 0 {
			w.in = w.in[:len(w.in)+n]
			if err := w.parse(take); err != nil {
				return err
			}
		}
		switch {
		case err == errWouldBlock || err == nil && n < len(room) && w.tls == nil:
			return nil
		case err != nil:
			return err
		}
	}
}

func (w *PeerConn) read(b []byte) (int, error) {
	if w.tls != nil {
		return w.tls.Read(b) // from the socket below
	}
	return w.readSocket(b)
}

func (w *PeerConn) readSocket(b []byte) (int, error) {
	if w.readBudget == 0 {
		return 0, errWouldBlock
	}
	n, errno := readRaw(w.fd, b[:min(len(b), w.readBudget)])
	w.readBudget -= n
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

// parse hands over the messages that are whole.
func (w *PeerConn) parse(take func(*raftpb.Message)) error {
	at := 0
	for len(w.in)-at >= frameHead {
		size := int(binary.BigEndian.Uint32(w.in[at:]))
		if size > maxFrame {
			return fmt.Errorf("a message of %d bytes; the limit is %d", size, maxFrame)
		}
		end := at + frameHead + size
		if len(w.in) < end {
			break
		}
		m := &raftpb.Message{}
		if err := proto.Unmarshal(w.in[at+frameHead:end], m); err != nil {
			return err
		}
		take(m)
		at = end
	}
	switch at {
	case 0: // a long message comes in many pieces
	case len(w.in):
		w.in = resetBuffer(w.in)
	default:
		w.in = append(w.in[:0], w.in[at:]...)
	}
	return nil
}

// Closed reports whether the wire has ended. Any goroutine may ask.
func (w *PeerConn) Closed() bool { return w.closed.Load() }

// Close ends a wire that no Mesh has.
func (w *PeerConn) Close() {
	if w.fd >= 0 {
		closeRaw(w.fd)
		w.fd = -1
		w.closed.Store(true)
	}
}

// errWouldBlock is the error of a read when nothing has come. After a handshake crypto/tls keeps
// any error but a temporary one, and then the connection would be over.
var errWouldBlock error = wouldBlockError{}

type wouldBlockError struct{}

func (wouldBlockError) Error() string   { return "read timed out" }
func (wouldBlockError) Timeout() bool   { return true }
func (wouldBlockError) Temporary() bool { return true }

// socket is the connection below TLS. During the handshake it is Conn. Then it is the
// descriptor of the wire: reads do not block, and writes go to the wire's output.
type socket struct {
	net.Conn
	peerConn *PeerConn // nil during the handshake
}

// Read implements net.Conn.
func (s *socket) Read(b []byte) (int, error) {
	if s.peerConn != nil {
		return s.peerConn.readSocket(b)
	}
	return s.Conn.Read(b)
}

// Write implements net.Conn.
func (s *socket) Write(b []byte) (int, error) {
	if s.peerConn != nil {
		s.peerConn.out = append(s.peerConn.out, b...)
		return len(b), nil
	}
	return s.Conn.Write(b)
}

// TLSClient is tls.Client for a connection that can become a wire.
func TLSClient(conn net.Conn, cfg *tls.Config) *tls.Conn { return tls.Client(&socket{Conn: conn}, cfg) }

// TLSListener is tls.NewListener for connections that can become wires.
func TLSListener(ln net.Listener, cfg *tls.Config) net.Listener {
	return tls.NewListener(socketListener{ln}, cfg)
}

type socketListener struct{ net.Listener }

// Accept implements net.Listener.
func (l socketListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &socket{Conn: c}, nil
}

// NewPeerConn makes a wire of a connection. The wire has a descriptor of its own, which Go's
// poller does not know. conn is closed in any case.
func NewPeerConn(to uint64, conn net.Conn) (*PeerConn, error) {
	w := &PeerConn{To: to, fd: -1}
	below := conn
	if c, ok := conn.(*tls.Conn); ok {
		w.tls, below = c, c.NetConn()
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
	if failed := raw.Control(func(fd uintptr) { w.fd, err = duplicate(fd) }); failed != nil {
		return nil, failed
	}
	if err != nil {
		return nil, err
	}
	if s != nil {
		s.peerConn = w
	}
	return w, nil
}
