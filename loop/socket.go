package loop

import (
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"ticketing.example/lease"
)

// The system calls of the loops. Sockets do not block, so reads and writes are
// raw: Go's scheduler would use the microseconds that they take to give the
// processor away. recvfrom and sendto skip the file layer that read and write go through.

// read reads into b. It returns 0 bytes and no error when the client has sent its
// last byte.
func read(fd int, b []byte) (int, unix.Errno) {
	return transfer(unix.SYS_RECVFROM, fd, b)
}

// write writes as much of b as the socket takes at once.
func write(fd int, b []byte) (int, unix.Errno) {
	return transfer(unix.SYS_SENDTO, fd, b)
}

func transfer(call uintptr, fd int, b []byte) (int, unix.Errno) {
	n, _, errno := syscall.RawSyscall6(call, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0, 0, 0)
	switch errno {
	case 0:
		return int(n), 0
	case unix.EINTR: // the poller reports the socket again
		return 0, unix.EAGAIN
	}
	return 0, errno
}

func shutdownWrite(fd int) { _ = unix.Shutdown(fd, unix.SHUT_WR) }

// isBroken reports whether the connection was reset or has timed out.
func isBroken(fd int) bool {
	code, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
	return err != nil || code != 0
}

// unacknowledged is how many bytes the kernel has to send, or has sent without an
// acknowledgement.
func unacknowledged(fd int) int {
	n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	if err != nil {
		return 0
	}
	return n
}

// signal is a descriptor that wakes a thread: an eventfd or a timerfd. The poller
// reports each change of it once, so it is never read. The poller's own Trigger allocates at
// each call, so it is only for what is rare (moves and the stop).
type signal int

func newAlarm() (signal, error) {
	timer, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	return signal(timer), os.NewSyscallError("timerfd_create", err)
}

func (s signal) close() {
	if s >= 0 {
		_ = unix.Close(int(s))
	}
}

var one = [8]byte{1}

func (s signal) send() { transfer(unix.SYS_WRITE, int(s), one[:]) }

// setAlarm sets the timerfd to an instant. One in the past fires at once; 0 would switch
// the timer off.
func (l *loop) setAlarm(at lease.Instant) error {
	l.alarmSpec.Value = unix.NsecToTimespec(max(1, l.srv.monotonicBase+int64(at)-l.srv.ahead.Load()))
	return os.NewSyscallError("timerfd_settime", unix.TimerfdSettime(int(l.alarm), unix.TFD_TIMER_ABSTIME, &l.alarmSpec, nil))
}
