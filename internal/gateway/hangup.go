package gateway

import (
	"net"
	"net/http"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/connlimit"
)

// hungUp reports whether the caller has closed its connection. A write would still succeed, and
// net/http cancels the request only once its background read has run.
func hungUp(r *http.Request) (closed bool) {
	socket, ok := connlimit.Conn(r).(*net.TCPConn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
			closed = n > 0
		})
	}
	return closed || err != nil
}
