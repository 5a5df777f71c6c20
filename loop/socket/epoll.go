//go:build linux && !portable

package socket

import (
	"net"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/sys"
)

// Portable reports whether this build uses the portable implementation instead of epoll.
const Portable = false

// Sockets are non-blocking, so reads and writes are raw system calls. Otherwise Go's scheduler could hand the
// goroutine's processor (its P) to another thread during the call. recvfrom and sendto bypass the kernel's file
// layer, which read and write go through.

// Read reads into b. It returns 0 bytes and no error when the client has sent its last byte.
func Read(fd int, b []byte) (int, syscall.Errno) { return transfer(unix.SYS_RECVFROM, fd, b) }

// Write writes as much of b as the socket takes at once.
func Write(fd int, b []byte) (int, syscall.Errno) { return transfer(unix.SYS_SENDTO, fd, b) }

func transfer(call uintptr, fd int, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall6(call, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0, 0, 0)
	switch errno {
	case 0:
		return int(n), 0
	case unix.EINTR: // the poller reports the socket again
		return 0, WouldBlock
	}
	return 0, errno
}

// ShutdownWrite sends a FIN after the data already written.
func ShutdownWrite(fd int) { _ = unix.Shutdown(fd, unix.SHUT_WR) }

// Close closes a descriptor of any kind, which also removes it from its Poller.
func Close(fd int) { _ = unix.Close(fd) }

// Failure returns the error of a connection that was reset or has timed out, or 0.
func Failure(fd int) syscall.Errno {
	code, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
	if err != nil {
		return unix.EIO
	}
	return syscall.Errno(code)
}

// Unacknowledged returns the number of written bytes that the peer has not acknowledged, whether sent or not.
func Unacknowledged(fd int) int {
	n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	if err != nil {
		return 0
	}
	return n
}

// Pair returns a connected pair for a client in this process: the server's descriptor and the client's net.Conn.
func Pair() (int, net.Conn, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, nil, os.NewSyscallError("socketpair", err)
	}
	theirs := os.NewFile(uintptr(fds[1]), "server")
	defer theirs.Close()
	conn, err := net.FileConn(theirs)
	if err != nil {
		Close(fds[0])
		return -1, nil, err
	}
	return fds[0], conn, nil
}

// Blocking gives a socket blocking I/O with deadlines. A goroutine uses it for the TLS handshake, before the
// socket is added to a Poller.
type Blocking struct {
	*os.File
	fd int
}

// Block takes ownership of a socket. The result must be closed.
func Block(fd int) Blocking { return Blocking{os.NewFile(uintptr(fd), "client"), fd} }

// Unblock returns a descriptor for a Poller, which stays valid after b.Close. It is a duplicate, because Go's
// runtime polls the original until it is closed.
func (b Blocking) Unblock() (int, error) {
	return unix.FcntlInt(uintptr(b.fd), unix.F_DUPFD_CLOEXEC, 0)
}

// ShutdownWrite half-closes the socket.
func (b Blocking) ShutdownWrite() { ShutdownWrite(b.fd) }

// HungUp reports whether the client is known to have closed, even if input is unread.
func (b Blocking) HungUp() bool { return sys.HungUp(b.fd) }

// Unread returns how many bytes can be read without waiting.
func (b Blocking) Unread() int { return sys.Unread(b.fd) }
