//go:build linux && !plainlock

package guard

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// bootTime reads CLOCK_BOOTTIME, which keeps running while the machine is suspended and is the same for all
// processes.
func bootTime() time.Duration {
	var now unix.Timespec
	unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // fails only on kernels before 2.6.39
	return time.Duration(now.Nano())
}

// alarm is a timer that fires at an absolute bootTime. A time.Timer would be late by the time for which the
// machine was suspended.
type alarm struct {
	file  *os.File
	fired chan struct{}
}

func newAlarm() (*alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("timerfd_create", err)
	}
	a := &alarm{file: os.NewFile(uintptr(fd), "alarm"), fired: make(chan struct{}, 1)}
	go func() {
		var times [8]byte
		for {
			if _, err := a.file.Read(times[:]); err != nil {
				return
			}
			select {
			case a.fired <- struct{}{}:
			default:
			}
		}
	}()
	return a, nil
}

// set reschedules the alarm. A time in the past fires at once. It does nothing if the alarm is closed.
func (a *alarm) set(at time.Duration) {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(max(at, 1)))} // 0 would disarm the timer
	raw, err := a.file.SyscallConn()
	if err != nil {
		return
	}
	raw.Control(func(fd uintptr) {
		unix.TimerfdSettime(int(fd), unix.TFD_TIMER_ABSTIME, &spec, nil) // fails only on invalid arguments
	})
}

func (a *alarm) close() { a.file.Close() }
