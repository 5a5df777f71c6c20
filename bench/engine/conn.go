package engine

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// Owner is the protocol handler of a connection.
type Owner interface {
	// Receive handles the complete frames at the front of b and returns the bytes consumed. The next call gets
	// the rest, followed by new input. b is valid only during the call.
	Receive(b []byte) (used int)
	// Sending is called before Out is written.
	Sending()
	// Ended is called once when reading or writing failed. The connection is closed.
	Ended(err error)
}

// ErrEnded is the error of a connection that the server closed.
var ErrEnded = errors.New("the server closed it")

// Conn is one connection. Its owner appends requests to Out, then calls Queue or
// Flush.
type Conn struct {
	Out []byte

	engine  *Engine
	owner   Owner
	fd      int
	index   int32 // position in engine.conns
	in      []byte
	inLen   int // bytes of in that hold unconsumed input
	written int // bytes of Out that were written
	queued  bool
	blocked bool // the socket's send buffer is full, so epoll also waits for EPOLLOUT
	closed  bool
}

// Add makes c a connection of the engine, which owns fd from then on, even after an error. bufferSize is the
// size of the read buffer. It bounds a batch of replies, and must hold at least one frame.
func (e *Engine) Add(c *Conn, fd, bufferSize int, owner Owner) error {
	c.engine = e
	c.owner = owner
	c.fd = fd
	c.index = int32(len(e.conns))
	c.in = make([]byte, bufferSize)
	e.conns = append(e.conns, c)
	if err := e.control(unix.EPOLL_CTL_ADD, fd, unix.EPOLLIN, c.index); err != nil {
		return fmt.Errorf("epoll: %w", err)
	}
	return nil
}

// Queue schedules Out to be written by the next Engine.Flush.
func (c *Conn) Queue() {
	if !c.queued && !c.closed {
		c.queued = true
		c.engine.queued = append(c.engine.queued, c)
	}
}

// Written reports whether the socket took all of Out.
func (c *Conn) Written() bool { return c.written == len(c.Out) }

// Closed reports whether the connection is closed.
func (c *Conn) Closed() bool { return c.closed }

// Close closes the connection. Its owner is not called any more.
func (c *Conn) Close() {
	if !c.closed {
		c.closed = true
		unix.Close(c.fd) // this also removes it from the epoll set
	}
}

func (c *Conn) fail(err error) {
	c.Close()
	c.owner.Ended(err)
}

// receive reads once and passes the buffered input to the owner.
func (c *Conn) receive() {
	n, err := read(c.fd, c.in[c.inLen:])
	switch {
	case err == unix.EAGAIN || err == unix.EINTR:
		return
	case err != nil:
		c.fail(fmt.Errorf("reading: %w", err))
		return
	case n == 0:
		c.fail(ErrEnded)
		return
	}
	c.inLen += n
	used := c.owner.Receive(c.in[:c.inLen])
	copy(c.in, c.in[used:c.inLen])
	c.inLen -= used
}

// Flush writes Out at once. What the socket does not take is written when there is
// room again.
func (c *Conn) Flush() {
	c.queued = false
	if c.closed {
		return
	}
	c.owner.Sending()
	for c.written < len(c.Out) {
		n, err := write(c.fd, c.Out[c.written:])
		switch err {
		case nil:
			c.written += n
		case unix.EINTR:
		case unix.EAGAIN:
			c.setBlocked(true)
			return
		default:
			c.fail(fmt.Errorf("writing: %w", err))
			return
		}
	}
	c.Out, c.written = c.Out[:0], 0
	c.setBlocked(false)
}

// setBlocked turns polling for EPOLLOUT on or off.
func (c *Conn) setBlocked(on bool) {
	if c.blocked == on {
		return
	}
	c.blocked = on
	events := uint32(unix.EPOLLIN)
	if on {
		events |= unix.EPOLLOUT
	}
	if err := c.engine.control(unix.EPOLL_CTL_MOD, c.fd, events, c.index); err != nil {
		c.fail(fmt.Errorf("epoll: %w", err))
	}
}
