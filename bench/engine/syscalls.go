package engine

import (
	"errors"
	"net"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Reads and writes here never block, so they are not announced to Go's scheduler:
// it would take the processor away from a thread that the kernel keeps a little
// longer, and give it to another, at each of them.

func read(fd int, b []byte) (int, error)  { return rawIO(unix.SYS_READ, fd, b) }
func write(fd int, b []byte) (int, error) { return rawIO(unix.SYS_WRITE, fd, b) }

func rawIO(call uintptr, fd int, b []byte) (int, error) {
	n, _, errno := unix.RawSyscall(call, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return -1, errno
	}
	return int(n), nil
}

// pollNow returns the number of events that are ready now. The six arguments are
// epoll_pwait's.
func pollNow(epoll int, events []unix.EpollEvent) int {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(epoll), uintptr(unsafe.Pointer(unsafe.SliceData(events))), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}

// Detach takes the connection away from Go's runtime, which would poll it as well
// and wake a thread of its own for every answer. It closes conn and returns a
// descriptor of the same connection that does not block.
func Detach(conn *net.TCPConn) (fd int, err error) {
	defer conn.Close()
	control, err := conn.SyscallConn()
	if err != nil {
		return -1, err
	}
	fd = -1
	failed := control.Control(func(socket uintptr) {
		fd, err = unix.FcntlInt(socket, unix.F_DUPFD_CLOEXEC, 0)
	})
	return fd, errors.Join(failed, os.NewSyscallError("dup", err))
}
