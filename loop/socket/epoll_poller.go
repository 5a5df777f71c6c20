//go:build linux && !portable

package socket

import (
	"fmt"
	"os"
	"time"

	errorx "github.com/panjf2000/gnet/v2/pkg/errors"
	"github.com/panjf2000/gnet/v2/pkg/netpoll"
	"github.com/panjf2000/gnet/v2/pkg/queue"
	"golang.org/x/sys/unix"
)

// ErrStop stops Poller.Run if a handler or a task returns it.
var ErrStop = errorx.ErrEngineShutdown

// Events is the readiness of a descriptor. Flags is unused, but part of gnet's handler signature.
type (
	Events = netpoll.IOEvent
	Flags  = netpoll.IOFlags
)

// IsReadable reports whether a Read would return data, EOF or an error.
func IsReadable(e Events) bool { return netpoll.IsReadEvent(e) }

// IsWritable reports whether there is room for output.
func IsWritable(e Events) bool { return netpoll.IsWriteEvent(e) }

// MayBeBroken reports whether the events include an error or hang-up, so that the caller should check Failure.
func MayBeBroken(e Events) bool { return netpoll.IsErrorEvent(e, 0) }

// Poller wraps an epoll instance. Any goroutine may call its methods.
type Poller struct{ epoll *netpoll.Poller }

// OpenPoller returns a Poller without descriptors.
func OpenPoller() (*Poller, error) {
	epoll, err := netpoll.OpenPoller()
	if err != nil {
		return nil, err
	}
	return &Poller{epoll}, nil
}

// Run polls in a loop and calls handle for each ready descriptor, until a handler or task returns ErrStop.
func (p *Poller) Run(handle func(fd int, events Events, _ Flags) error) error {
	return p.epoll.Polling(handle)
}

// Trigger makes Run call task between two polls. It allocates, so use it only for rare events. It does nothing
// once Run has returned.
func (p *Poller) Trigger(task func() error) {
	_ = p.epoll.Trigger(queue.HighPriority, func(any) error { return task() }, nil)
}

// Add registers a socket or an Alarm.
func (p *Poller) Add(fd int, i Interest) error {
	if i == ForInput {
		return p.epoll.AddRead(&netpoll.PollAttachment{FD: fd}, false)
	}
	return p.epoll.AddReadWrite(&netpoll.PollAttachment{FD: fd}, i == EdgeTriggered)
}

// Change replaces the interest in a socket.
func (p *Poller) Change(fd int, i Interest) error {
	if i == ForInput {
		return p.epoll.ModRead(&netpoll.PollAttachment{FD: fd}, false)
	}
	return p.epoll.ModReadWrite(&netpoll.PollAttachment{FD: fd}, i == EdgeTriggered)
}

// Delete undoes Add.
func (p *Poller) Delete(fd int) { _ = p.epoll.Delete(fd) }

// Close releases the Poller. Call it only after Run has returned.
func (p *Poller) Close() { _ = p.epoll.Close() }

// Signal is an eventfd that wakes a Poller. It is edge-triggered, so it never needs to be read.
type Signal int

// NewSignal returns a Signal that p reports.
func (p *Poller) NewSignal() (Signal, error) {
	fd, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return -1, os.NewSyscallError("eventfd", err)
	}
	if err = p.epoll.AddRead(&netpoll.PollAttachment{FD: fd}, true); err != nil {
		Close(fd)
		return -1, err
	}
	return Signal(fd), nil
}

var eventfdIncrement = [8]byte{1}

// Send wakes the Poller. It must not be called after Close.
func (s Signal) Send() { transfer(unix.SYS_WRITE, int(s), eventfdIncrement[:]) }

// ClockReading is a reading of the monotonic clock in nanoseconds. Alarms are set relative to one.
type ClockReading int64

// Now reads the clock.
func Now() (ClockReading, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0, fmt.Errorf("reading the monotonic clock: %w", err)
	}
	return ClockReading(ts.Nano()), nil
}

// Alarm is a timerfd. Add it to a Poller with EdgeTriggered.
type Alarm struct {
	FD   int
	spec unix.ItimerSpec // a field, so that Set allocates nothing
}

// NewAlarm returns an Alarm that is not set.
func NewAlarm() (Alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	return Alarm{FD: fd}, os.NewSyscallError("timerfd_create", err)
}

// Set schedules the alarm for from+after, replacing any earlier setting. A time in the past fires at once.
func (a *Alarm) Set(from ClockReading, after time.Duration) error {
	a.spec.Value = unix.NsecToTimespec(max(1, int64(from)+int64(after))) // 0 would switch the timer off
	return os.NewSyscallError("timerfd_settime", unix.TimerfdSettime(a.FD, unix.TFD_TIMER_ABSTIME, &a.spec, nil))
}
