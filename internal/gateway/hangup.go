package gateway

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/connlimit"
)

// A caller whose host has vanished is found as on the main port (protocol §1.9).
const (
	keepAlive   = 15 * time.Second
	userTimeout = 60 * time.Second
)

// Listen binds the port for Serve.
func Listen(addr string) (net.Listener, error) {
	cfg := net.ListenConfig{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: keepAlive, Interval: keepAlive},
		Control: func(_, _ string, raw syscall.RawConn) (err error) {
			failed := raw.Control(func(fd uintptr) { // accepted sockets inherit it
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds()))
			})
			return errors.Join(failed, err)
		},
	}
	cfg.SetMultipathTCP(false) // it has no user timeout
	ln, err := cfg.Listen(context.Background(), "tcp", addr)
	if err != nil {
		return nil, err
	}
	if err := raiseBacklog(ln.(*net.TCPListener)); err != nil {
		ln.Close()
		return nil, err
	}
	return ln, nil
}

// raiseBacklog asks for the longest accept queue that the kernel allows. Go settles for 128 where
// a sandbox hides net.core.somaxconn, as the systemd unit does.
func raiseBacklog(ln *net.TCPListener) error {
	raw, err := ln.SyscallConn()
	if err != nil {
		return err
	}
	failed := raw.Control(func(fd uintptr) { err = unix.Listen(int(fd), math.MaxUint16) })
	return errors.Join(failed, err)
}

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
