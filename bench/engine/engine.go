// Package engine moves the bytes of a load generator: one thread with one epoll
// drives many pipelined connections. It reads what has arrived, hands it to the
// owner of the connection as one batch, and writes what the owner appended.
//
// It knows no protocol, chooses no keys and judges no reply: its callers do.
// These are package bench, which verifies every reply, and perf/compare, which
// speaks several protocols.
//
// An Engine and its connections belong to one goroutine.
package engine

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// Engine is one epoll with its connections and a timer.
type Engine struct {
	epoll, timer  int
	events        []unix.EpollEvent
	ready         int     // events that Wait found and Read has not handled
	conns         []*Conn // by the number that their events have
	queued        []*Conn // Flush writes them
	alarm         int64   // what the timer is set to; 0: not set
	blockingWaits int     // rounds until the next glance
}

// timerEvent is the number of the timer's events.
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

// blockingWaitsAfterMiss is the number of rounds without a glance after one that found
// nothing.
const blockingWaitsAfterMiss = 16

// Wait waits until a connection is ready or the alarm goes off, at most so many
// ms. A busy engine finds connections at a glance, without blocking.
func (e *Engine) Wait(milliseconds int) error {
	if e.blockingWaits == 0 {
		if e.ready = pollNow(e.epoll, e.events); e.ready > 0 {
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

// Alarm ends a Wait at the instant at, which is after from now. Both are ns of
// the caller's clock. There is one alarm; a new one replaces it.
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
