//go:build !linux || portable

package socket

import (
	"io"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// This layer does the kernel's work with two goroutines per connection, under one mutex. It takes all time
// from package time, and waits only on sync.Cond and its connections, so it can run in a synctest bubble.

// Portable says which layer this build has.
const Portable = true

const (
	// receiveBuffer is how much input waits for Read before the connection is no longer read.
	receiveBuffer = 64 << 10

	// closeTimeout is how long output may take after Close.
	closeTimeout = 10 * time.Second
)

// stream is a connection that can be half-closed.
type stream interface {
	net.Conn
	CloseWrite() error
}

var table struct {
	sync.Mutex
	files []*file // by descriptor; nil: free
}

// file is what a descriptor means: a socket, a Signal or an Alarm. The table's mutex guards it.
type file struct {
	fd      int
	conn    stream      // nil: not a socket
	timer   *time.Timer // of an Alarm that was set
	changed sync.Cond   // wakes receive and send
	in, out []byte
	sending int // bytes that send has taken from out, and not yet written

	started    bool // receive and send were started
	eof        bool // nothing follows in
	broken     bool
	finPending bool // a FIN is due behind out
	closed     bool

	poller   *Poller // nil: none reports it
	interest Interest
	queued   bool // it is in poller.ready
}

// open returns the lowest free descriptor, as a kernel does.
func open(conn stream) int {
	table.Lock()
	defer table.Unlock()
	fd := slices.Index(table.files, nil)
	if fd < 0 {
		fd, table.files = len(table.files), append(table.files, nil)
	}
	table.files[fd] = &file{fd: fd, conn: conn, changed: sync.Cond{L: &table}}
	return fd
}

// lockFile takes the table's mutex, and returns the file of an open descriptor.
func lockFile(fd int) *file {
	table.Lock()
	return table.files[fd]
}

func (f *file) unacknowledged() int { return len(f.out) + f.sending }

// receive reads the connection until that ends or f is closed.
func (f *file) receive() {
	buf := make([]byte, 4096)
	for more := true; more; {
		n, err := f.conn.Read(buf)
		table.Lock()
		f.in = append(f.in, buf[:n]...)
		f.eof = err == io.EOF
		f.broken = f.broken || err != nil && !f.eof
		f.markReady()
		for err == nil && len(f.in) >= receiveBuffer && !f.closed {
			f.changed.Wait()
		}
		more = err == nil && !f.closed
		table.Unlock()
	}
}

// send writes until f is closed, and then closes the connection.
func (f *file) send() {
	defer f.conn.Close()
	for last := false; !last; {
		table.Lock()
		for len(f.out) == 0 && !f.finPending && !f.closed {
			f.changed.Wait()
		}
		out, shut := f.out, f.finPending
		f.out, f.sending, f.finPending, last = nil, len(out), false, f.closed
		table.Unlock()
		var err error
		if len(out) > 0 {
			_, err = f.conn.Write(out)
		}
		if shut {
			_ = f.conn.CloseWrite()
		}
		table.Lock()
		f.sending, f.broken = 0, f.broken || err != nil
		if f.broken || f.interest != ForInput {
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
	case f.broken:
		return 0, syscall.ECONNRESET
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
	case f.broken:
		return 0, syscall.EPIPE
	case n == 0:
		return 0, WouldBlock
	}
	f.out = append(f.out, b[:n]...)
	f.changed.Broadcast()
	return n, 0
}

// ShutdownWrite sends a FIN behind what was written.
func ShutdownWrite(fd int) {
	f := lockFile(fd)
	defer table.Unlock()
	f.finPending = true
	f.changed.Broadcast()
}

// Close closes a descriptor of any kind, which also takes it from its Poller.
func Close(fd int) {
	if fd < 0 {
		return
	}
	f := lockFile(fd)
	defer table.Unlock()
	table.files[fd], f.closed, f.poller = nil, true, nil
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

// IsBroken reports whether the connection was reset or has timed out.
func IsBroken(fd int) bool {
	defer table.Unlock()
	return lockFile(fd).broken
}

// Unacknowledged is how many bytes the connection has yet to take.
func Unacknowledged(fd int) int {
	defer table.Unlock()
	return lockFile(fd).unacknowledged()
}

// Blocking is a socket that a goroutine reads and writes with deadlines, before a Poller has it.
type Blocking struct {
	stream
	fd int
}

// Block takes a socket over. The result must be closed.
func Block(fd int) Blocking {
	defer table.Unlock()
	return Blocking{lockFile(fd).conn, fd}
}

// Unblock returns a descriptor for a Poller, which outlives Close.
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

// ShutdownWrite sends a FIN behind what was written.
func (b Blocking) ShutdownWrite() { _ = b.CloseWrite() }

// HungUp reports whether the client is known to have closed. Package net tells that only to a reader.
func (b Blocking) HungUp() bool { return false }
