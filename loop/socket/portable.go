//go:build !linux || portable

package socket

import (
	"cmp"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// The portable implementation emulates non-blocking descriptors on top of net.Conn. Each connection has an
// input and an output buffer, which play the role of the kernel's, and two goroutines that fill and drain
// them. One global mutex guards all state. The code takes all time from package time, and blocks only on
// sync.Cond and its connections, so it can run in a synctest bubble.

// Portable reports whether this build uses the portable implementation instead of epoll.
const Portable = true

const (
	// receiveBuffer is how much input waits for Read before the connection is no longer read.
	receiveBuffer = 64 << 10

	// closeTimeout limits how long buffered output may take to drain after Close.
	closeTimeout = 10 * time.Second
)

// stream is a connection that can be half-closed.
type stream interface {
	net.Conn
	CloseWrite() error
}

// table is the emulated descriptor table.
var table struct {
	sync.Mutex
	files []*file // indexed by descriptor; nil if free
}

// file is the state behind a descriptor: a socket, a Signal or an Alarm. It is guarded by table's mutex.
type file struct {
	fd      int
	conn    stream      // nil: not a socket
	timer   *time.Timer // non-nil for an Alarm that has been set
	changed sync.Cond   // wakes receive and send
	in, out []byte
	sending int // bytes that send has taken from out, and not yet written

	started    bool // receive and send were started
	eof        bool // no input follows the bytes in the in buffer
	finPending bool // send must half-close once the out buffer is written
	closed     bool

	failure syscall.Errno // why the connection broke; 0 if it has not

	poller   *Poller // nil if not registered
	interest Interest
	queued   bool // the file is in poller.ready
}

// open returns the lowest free descriptor, as a kernel does.
func open(conn stream) int {
	table.Lock()
	defer table.Unlock()
	fd := slices.Index(table.files, nil)
	if fd < 0 {
		fd = len(table.files)
		table.files = append(table.files, nil)
	}
	table.files[fd] = &file{fd: fd, conn: conn, changed: sync.Cond{L: &table}}
	return fd
}

// lockFile locks table, and returns the file of an open descriptor. The caller must unlock table.
func lockFile(fd int) *file {
	table.Lock()
	return table.files[fd]
}

func (f *file) unacknowledged() int { return len(f.out) + f.sending }

// receive copies from the connection to f.in until a read fails or f is closed.
func (f *file) receive() {
	buf := make([]byte, 4096)
	for more := true; more; {
		n, err := f.conn.Read(buf)
		table.Lock()
		f.in = append(f.in, buf[:n]...)
		f.eof = err == io.EOF
		if !f.eof {
			f.noteFailure(err)
		}
		f.markReady()
		for err == nil && len(f.in) >= receiveBuffer && !f.closed {
			f.changed.Wait()
		}
		more = err == nil && !f.closed
		table.Unlock()
	}
}

// send copies from f.out to the connection until f is closed, and then closes the connection.
func (f *file) send() {
	defer f.conn.Close()
	for last := false; !last; {
		table.Lock()
		for len(f.out) == 0 && !f.finPending && !f.closed {
			f.changed.Wait()
		}
		out, shut := f.out, f.finPending
		f.out = nil
		f.sending = len(out)
		f.finPending = false
		last = f.closed
		table.Unlock()
		var err error
		if len(out) > 0 {
			_, err = f.conn.Write(out)
		}
		if shut {
			_ = f.conn.CloseWrite()
		}
		table.Lock()
		f.sending = 0
		f.noteFailure(err)
		if f.failure != 0 || f.interest != ForInput {
			f.markReady()
		}
		table.Unlock()
	}
}

// Read reads into b. It returns 0 bytes and no error when the client has sent its last byte.
func Read(fd int, b []byte) (int, syscall.Errno) {
	f := lockFile(fd)
	defer table.Unlock()
	n := copy(b, f.in)
	f.in = f.in[n:]
	switch {
	case n > 0:
		f.changed.Broadcast()
	case f.failure != 0:
		return 0, f.failure
	case !f.eof:
		return 0, WouldBlock
	}
	return n, 0
}

// Write writes as much of b as the socket takes at once.
func Write(fd int, b []byte) (int, syscall.Errno) {
	f := lockFile(fd)
	defer table.Unlock()
	n := min(len(b), sendBuffer-f.unacknowledged())
	switch {
	case f.failure != 0:
		return 0, f.failure
	case n == 0:
		return 0, WouldBlock
	}
	f.out = append(f.out, b[:n]...)
	f.changed.Broadcast()
	return n, 0
}

// ShutdownWrite sends a FIN after the data already written.
func ShutdownWrite(fd int) {
	f := lockFile(fd)
	defer table.Unlock()
	f.finPending = true
	f.changed.Broadcast()
}

// Close closes a descriptor of any kind, which also removes it from its Poller.
func Close(fd int) {
	if fd < 0 {
		return
	}
	f := lockFile(fd)
	defer table.Unlock()
	table.files[fd] = nil
	f.closed = true
	f.poller = nil
	f.changed.Broadcast()
	switch {
	case f.timer != nil:
		f.timer.Stop()
	case f.started: // send closes the connection
		_ = f.conn.SetWriteDeadline(time.Now().Add(closeTimeout))
	case f.conn != nil:
		f.conn.Close()
	}
}

// Failure returns the error of a connection that was reset or has timed out, or 0.
func Failure(fd int) syscall.Errno {
	f := lockFile(fd)
	defer table.Unlock()
	return f.failure
}

// noteFailure records err if it is the connection's first error. That of an in-memory connection counts as a reset.
func (f *file) noteFailure(err error) {
	if err != nil && f.failure == 0 {
		errno, _ := errors.AsType[syscall.Errno](err)
		f.failure = cmp.Or(errno, syscall.ECONNRESET)
	}
}

// Unacknowledged returns the number of bytes not yet written to the underlying connection.
func Unacknowledged(fd int) int {
	f := lockFile(fd)
	defer table.Unlock()
	return f.unacknowledged()
}

// Blocking gives a socket blocking I/O with deadlines. A goroutine uses it for the TLS handshake, before the
// socket is added to a Poller.
type Blocking struct {
	stream
	fd int
}

// Block takes ownership of a socket. The result must be closed.
func Block(fd int) Blocking {
	f := lockFile(fd)
	defer table.Unlock()
	return Blocking{f.conn, fd}
}

// Unblock moves the connection to a new descriptor for a Poller, which stays valid after b.Close.
func (b Blocking) Unblock() (int, error) {
	lockFile(b.fd).conn = nil
	table.Unlock()
	return open(b.stream), nil
}

// Close closes the connection, unless Unblock has given it away.
func (b Blocking) Close() error {
	Close(b.fd)
	return nil
}

// ShutdownWrite half-closes the socket.
func (b Blocking) ShutdownWrite() { _ = b.CloseWrite() }

// HungUp always returns false here, because package net reveals a close only to a reader.
func (b Blocking) HungUp() bool { return false }

// Unread always returns 0 here, because package net cannot tell.
func (b Blocking) Unread() int { return 0 }
