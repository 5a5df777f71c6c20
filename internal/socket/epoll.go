//go:build linux && !portable

package socket

import (
	"net"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/sys"
)

// Portable says which layer this build has.
const Portable = false

// Sockets do not block, so reads and writes are raw: Go's scheduler would use the microseconds that they
// take to give the processor away. recvfrom and sendto skip the file layer that read and write go through.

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

// ShutdownWrite sends a FIN behind what was written.
func ShutdownWrite(fd int) { _ = unix.Shutdown(fd, unix.SHUT_WR) }

// Close closes a descriptor of any kind, which also takes it from its Poller.
func Close(fd int) { _ = unix.Close(fd) }

// IsBroken reports whether the connection was reset or has timed out.
func IsBroken(fd int) bool {
	code, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
	return err != nil || code != 0
}

// Unacknowledged is how many bytes the kernel has to send, or has sent without an acknowledgement.
func Unacknowledged(fd int) int {
	n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	if err != nil {
		return 0
	}
	return n
}

// Pair connects a socket to a client in this process.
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

// Blocking is a socket that a goroutine reads and writes with deadlines, before a Poller has it.
type Blocking struct {
	*os.File
	fd int
}

// Block takes a socket over. The result must be closed.
func Block(fd int) Blocking { return Blocking{os.NewFile(uintptr(fd), "client"), fd} }

// Unblock returns a descriptor for a Poller, which outlives Close. It is a duplicate, because Go
// polls a file until that is closed.
func (b Blocking) Unblock() (int, error) {
	return unix.FcntlInt(uintptr(b.fd), unix.F_DUPFD_CLOEXEC, 0)
}

// ShutdownWrite sends a FIN behind what was written.
func (b Blocking) ShutdownWrite() { ShutdownWrite(b.fd) }

// HungUp reports whether the client is known to have closed, even if input is unread.
func (b Blocking) HungUp() bool { return sys.HungUp(b.fd) }
