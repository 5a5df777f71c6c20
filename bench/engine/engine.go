// Package engine is the I/O loop of a load generator: one thread drives many pipelined connections with one
// epoll instance. It passes each connection's input to its Owner as one batch, and writes what the Owner
// appended.
//
// The engine knows no protocol. Its callers are package bench, which verifies every reply, and perf/compare,
// which speaks several protocols.
//
// An Engine and its connections belong to one goroutine.
package engine

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// Engine is an epoll instance with its connections and a timer. The caller repeats Wait, Read and Flush.
type Engine struct {
	epoll, timer  int
	events        []unix.EpollEvent
	ready         int     // events that Wait found and Read has not handled
	conns         []*Conn // an epoll event carries an index into conns in its Fd field
	queued        []*Conn // connections that the next Flush writes
	alarm         int64   // the timer's deadline; 0 if not set
	blockingWaits int     // calls of Wait until it tries pollNow again
}

// timerEvent takes the place of a connection's index in the timer's events.
const timerEvent = -1

// New makes an engine without connections.
func New() (*Engine, error) {
	e := &Engine{epoll: -1, timer: -1, events: make([]unix.EpollEvent, 256)}
	var err error
	if e.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err == nil {
		e.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	}
	if err == nil {
		err = e.control(unix.EPOLL_CTL_ADD, e.timer, unix.EPOLLIN, timerEvent)
	}
	if err != nil {
		e.Close()
		return nil, fmt.Errorf("epoll: %w", err)
	}
	return e, nil
}

// Close closes the engine and all its connections.
func (e *Engine) Close() {
	for _, c := range e.conns {
		c.Close()
	}
	for _, fd := range []int{e.epoll, e.timer} {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
}

// blockingWaitsAfterMiss is the number of blocking waits that follow a pollNow that found nothing.
const blockingWaitsAfterMiss = 16

// Wait waits until a connection is ready, the alarm fires, or the given milliseconds have passed. It first
// tries a non-blocking poll, which bypasses Go's scheduler and usually succeeds under load.
func (e *Engine) Wait(milliseconds int) error {
	if e.blockingWaits == 0 {
		e.ready = pollNow(e.epoll, e.events)
		if e.ready > 0 {
			return nil
		}
		e.blockingWaits = blockingWaitsAfterMiss
	}
	e.blockingWaits--
	n, err := unix.EpollWait(e.epoll, e.events, milliseconds)
	e.ready = max(n, 0)
	if err != nil && err != unix.EINTR {
		return fmt.Errorf("epoll: %w", err)
	}
	return nil
}

// Read reads once from each connection that Wait found ready.
func (e *Engine) Read() {
	for i := range e.ready {
		event := &e.events[i]
		if event.Fd == timerEvent {
			var fired [8]byte
			_, _ = read(e.timer, fired[:])
			e.alarm = 0
			continue
		}
		c := e.conns[event.Fd]
		if event.Events&unix.EPOLLOUT != 0 {
			c.Queue()
		}
		if event.Events&^unix.EPOLLOUT != 0 && !c.closed {
			c.receive()
		}
	}
	e.ready = 0
}

// Flush writes the requests of all queued connections.
func (e *Engine) Flush() {
	for i := 0; i < len(e.queued); i++ {
		e.queued[i].Flush()
	}
	e.queued = e.queued[:0]
}

// Alarm makes Wait return at the time at. Both at and now are in ns of the caller's clock. A new alarm
// replaces the previous one.
func (e *Engine) Alarm(at int64, now func() int64) error {
	if at == e.alarm {
		return nil
	}
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(max(at-now(), int64(time.Nanosecond)))}
	if err := unix.TimerfdSettime(e.timer, 0, &spec, nil); err != nil {
		return fmt.Errorf("timer: %w", err)
	}
	e.alarm = at
	return nil
}

func (e *Engine) control(op, fd int, events uint32, number int32) error {
	return unix.EpollCtl(e.epoll, op, fd, &unix.EpollEvent{Events: events, Fd: number})
}
