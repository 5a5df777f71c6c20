package engine

import (
	"errors"
	"net"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Reads and writes here never block, so they are raw system calls. Otherwise Go's scheduler would hand the
// goroutine's processor (its P) to another thread whenever a call takes slightly longer.

func read(fd int, b []byte) (int, error)  { return rawIO(unix.SYS_READ, fd, b) }
func write(fd int, b []byte) (int, error) { return rawIO(unix.SYS_WRITE, fd, b) }

func rawIO(call uintptr, fd int, b []byte) (int, error) {
	n, _, errno := unix.RawSyscall(call, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return -1, errno
	}
	return int(n), nil
}

// pollNow calls epoll_pwait with a timeout of 0, and returns the number of ready events.
func pollNow(epoll int, events []unix.EpollEvent) int {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(epoll), uintptr(unsafe.Pointer(unsafe.SliceData(events))), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}

// Detach closes conn and returns a non-blocking duplicate of its descriptor. Otherwise Go's runtime would poll
// the socket too, and wake one of its threads for every reply.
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
