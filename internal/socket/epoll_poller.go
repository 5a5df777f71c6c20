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

// ErrStop ends Poller.Run if a handler or a task returns it.
var ErrStop = errorx.ErrEngineShutdown

// Events are what a descriptor is ready for. Flags have no meaning.
type (
	Events = netpoll.IOEvent
	Flags  = netpoll.IOFlags
)

// IsReadable reports whether a Read would return input, its end, or an error.
func IsReadable(e Events) bool { return netpoll.IsReadEvent(e) }

// IsWritable reports whether there is room for output.
func IsWritable(e Events) bool { return netpoll.IsWriteEvent(e) }

// MayBeBroken reports whether IsBroken is worth asking.
func MayBeBroken(e Events) bool { return netpoll.IsErrorEvent(e, 0) }

// Poller is an epoll. Any goroutine may call its methods.
type Poller struct{ epoll *netpoll.Poller }

// OpenPoller returns a Poller without descriptors.
func OpenPoller() (*Poller, error) {
	epoll, err := netpoll.OpenPoller()
	if err != nil {
		return nil, err
	}
	return &Poller{epoll}, nil
}

// Run calls handle for each event, in passes over those that are ready, until ErrStop.
func (p *Poller) Run(handle func(fd int, events Events, _ Flags) error) error {
	return p.epoll.Polling(handle)
}

// Trigger has Run call task between two passes. It allocates, so it is only for what is rare, and does
// nothing once Run has returned.
func (p *Poller) Trigger(task func() error) {
	_ = p.epoll.Trigger(queue.HighPriority, func(any) error { return task() }, nil)
}

// Add begins to report the events of a socket or an Alarm.
func (p *Poller) Add(fd int, i Interest) error {
	if i == ForInput {
		return p.epoll.AddRead(&netpoll.PollAttachment{FD: fd}, false)
	}
	return p.epoll.AddReadWrite(&netpoll.PollAttachment{FD: fd}, i == ForChange)
}

// Change replaces the interest in a socket.
func (p *Poller) Change(fd int, i Interest) error {
	if i == ForInput {
		return p.epoll.ModRead(&netpoll.PollAttachment{FD: fd}, false)
	}
	return p.epoll.ModReadWrite(&netpoll.PollAttachment{FD: fd}, i == ForChange)
}

// Delete undoes Add.
func (p *Poller) Delete(fd int) { _ = p.epoll.Delete(fd) }

// Close must follow the end of Run.
func (p *Poller) Close() { _ = p.epoll.Close() }

// Signal is a descriptor that wakes a Poller: an eventfd. Each change of it is reported once, so it is never read.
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

// Send wakes the Poller. It must not follow Close.
func (s Signal) Send() { transfer(unix.SYS_WRITE, int(s), eventfdIncrement[:]) }

// Epoch is a reading of the monotonic clock, from which alarms count. Here it is in nanoseconds.
type Epoch int64

// Now reads the clock.
func Now() (Epoch, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0, fmt.Errorf("reading the monotonic clock: %w", err)
	}
	return Epoch(ts.Nano()), nil
}

// Alarm is a timerfd. Add it to a Poller with ForChange.
type Alarm struct {
	FD   int
	spec unix.ItimerSpec // a field, so that Set allocates nothing
}

// NewAlarm returns an Alarm that is not set.
func NewAlarm() (Alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	return Alarm{FD: fd}, os.NewSyscallError("timerfd_create", err)
}

// Set replaces the time of the alarm. One in the past fires at once.
func (a *Alarm) Set(from Epoch, after time.Duration) error {
	a.spec.Value = unix.NsecToTimespec(max(1, int64(from)+int64(after))) // 0 would switch the timer off
	return os.NewSyscallError("timerfd_settime", unix.TimerfdSettime(a.FD, unix.TFD_TIMER_ABSTIME, &a.spec, nil))
}
