//go:build unix

package client

import "syscall"

// isConnecting reports whether a connect has begun, which gives the socket a port, and has not succeeded.
func isConnecting(socket syscall.RawConn) (connecting bool) {
	_ = socket.Control(func(fd uintptr) { // fails if the socket is closed
		if hasPort(int(fd)) {
			_, err := syscall.Getpeername(int(fd))
			connecting = err != nil
		}
	})
	return connecting
}

func hasPort(fd int) bool {
	local, _ := syscall.Getsockname(fd)
	switch local := local.(type) {
	case *syscall.SockaddrInet4:
		return local.Port != 0
	case *syscall.SockaddrInet6:
		return local.Port != 0
	}
	return false
}
