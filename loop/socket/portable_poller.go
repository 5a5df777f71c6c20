//go:build !linux || portable

package socket

import (
	"errors"
	"sync"
	"syscall"
	"time"
)

// ErrStop stops Poller.Run if a handler or a task returns it.
var ErrStop = errors.New("the poller was stopped")

// Events is the readiness of a descriptor. Flags is unused, and only mirrors the epoll implementation.
type (
	Events struct{ readable, writable, broken bool }
	Flags  struct{}
)

// IsReadable reports whether a Read would return data, EOF or an error.
func IsReadable(e Events) bool { return e.readable }

// IsWritable reports whether there is room for output.
func IsWritable(e Events) bool { return e.writable }

// MayBeBroken reports whether the caller should check Failure.
func MayBeBroken(e Events) bool { return e.broken }

// Poller emulates epoll for the descriptors of portable.go, and is guarded by the same global mutex. Any
// goroutine may call its methods.
type Poller struct {
	work  sync.Cond // wakes Run
	ready []*file
	tasks []func() error
}

func OpenPoller() (*Poller, error) { return &Poller{work: sync.Cond{L: &table}}, nil }

// markReady queues f for its poller's next pass. The caller holds table's mutex.
func (f *file) markReady() {
	if p := f.poller; p != nil && !f.queued {
		f.queued = true
		p.ready = append(p.ready, f)
		p.work.Signal()
	}
}

func (f *file) events() Events {
	return Events{
		readable: len(f.in) > 0 || f.eof || f.failure != 0,
		writable: f.interest != ForInput && f.unacknowledged() < sendBuffer,
		broken:   f.failure != 0,
	}
}

// Run calls handle for each ready descriptor, in a loop, until a handler or task returns ErrStop.
func (p *Poller) Run(handle func(fd int, events Events, _ Flags) error) error {
	for {
		table.Lock()
		for len(p.ready)+len(p.tasks) == 0 {
			p.work.Wait()
		}
		ready, tasks := p.ready, p.tasks
		p.ready, p.tasks = nil, nil
		table.Unlock()
		for _, f := range ready {
			if err := p.deliver(f, handle); errors.Is(err, ErrStop) {
				return err
			}
		}
		for _, task := range tasks {
			if err := task(); errors.Is(err, ErrStop) {
				return err
			}
		}
	}
}

// deliver passes the events of f to handle. If f is still ready afterwards, it is queued again, unless its
// interest is EdgeTriggered.
func (p *Poller) deliver(f *file, handle func(int, Events, Flags) error) error {
	table.Lock()
	if f.poller != p {
		table.Unlock()
		return nil
	}
	f.queued = false
	events := f.events()
	table.Unlock()
	err := handle(f.fd, events, Flags{})
	table.Lock()
	defer table.Unlock()
	if f.interest != EdgeTriggered && f.events() != (Events{}) {
		f.markReady()
	}
	return err
}

// Trigger has Run call task between two passes. It does nothing once Run has returned.
func (p *Poller) Trigger(task func() error) {
	table.Lock()
	defer table.Unlock()
	p.tasks = append(p.tasks, task)
	p.work.Signal()
}

// Add registers a socket or an Alarm. The first call for a socket starts its goroutines.
func (p *Poller) Add(fd int, i Interest) error {
	if fd < 0 {
		return syscall.EBADF
	}
	f := lockFile(fd)
	defer table.Unlock()
	f.poller, f.interest = p, i
	if f.conn != nil && !f.started {
		f.started = true
		_ = f.conn.SetDeadline(time.Time{}) // clear any deadline set through Blocking
		go f.receive()
		go f.send()
	}
	f.markReady()
	return nil
}

// Change replaces the interest in a socket.
func (p *Poller) Change(fd int, i Interest) error { return p.Add(fd, i) }

// Delete undoes Add.
func (p *Poller) Delete(fd int) {
	f := lockFile(fd)
	defer table.Unlock()
	f.poller, f.queued = nil, false
}

// Close releases the Poller. Call it only after Run has returned.
func (p *Poller) Close() {}

// Signal is a descriptor that wakes a Poller.
type Signal int

// NewSignal returns a Signal that p reports.
func (p *Poller) NewSignal() (Signal, error) {
	fd := open(nil)
	return Signal(fd), p.Add(fd, EdgeTriggered)
}

// Send wakes the Poller. It must not be called after Close.
func (s Signal) Send() {
	f := lockFile(int(s))
	defer table.Unlock()
	f.markReady()
}

// ClockReading is a reading of the monotonic clock. Alarms are set relative to one.
type ClockReading time.Time

// Now reads the clock.
func Now() (ClockReading, error) { return ClockReading(time.Now()), nil }

// Alarm is a timer. Add it to a Poller with EdgeTriggered.
type Alarm struct{ FD int }

func NewAlarm() (Alarm, error) { return Alarm{open(nil)}, nil }

// Set schedules the alarm for from+after, replacing any earlier setting. A time in the past fires at once.
func (a *Alarm) Set(from ClockReading, after time.Duration) error {
	f := lockFile(a.FD)
	defer table.Unlock()
	wait := time.Until(time.Time(from).Add(after))
	if f.timer != nil {
		f.timer.Reset(wait)
		return nil
	}
	f.timer = time.AfterFunc(wait, func() {
		table.Lock()
		defer table.Unlock()
		f.markReady()
	})
	return nil
}
