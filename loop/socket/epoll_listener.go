//go:build linux && !portable

package socket

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// listenBacklog is deliberately too large: Linux caps it at net.core.somaxconn.
	listenBacklog = 1<<16 - 1

	// keepAlive and userTimeout detect dead peers (§1.9). keepAlive is the idle time and the probe interval of
	// TCP keep-alive, and userTimeout is how long probes or data may stay unacknowledged.
	keepAlive   = 15 * time.Second
	userTimeout = 60 * time.Second
)

// Listener is a listening TCP socket. It wraps a file instead of a net.Listener, so that Accept can return raw
// descriptors that Go's runtime does not poll.
type Listener struct {
	*os.File
	raw  syscall.RawConn
	addr net.Addr
}

// Listen binds addr. The options of client sockets are set on the listening socket: Linux lets accepted
// sockets inherit them, which saves system calls per connection. SO_REUSEPORT is not set, so a second server
// on the address fails to start. SO_REUSEADDR, which Go sets, lets a server start right after another was
// killed.
func Listen(addr string) (*Listener, error) {
	lc := net.ListenConfig{
		KeepAlive: -1, // set below
		Control: func(_, _ string, raw syscall.RawConn) error {
			var err error
			ctrlErr := raw.Control(func(fd uintptr) { err = setOptions(int(fd)) })
			return errors.Join(err, ctrlErr)
		},
	}
	lc.SetMultipathTCP(false)
	ln, err := lc.Listen(context.Background(), "tcp", addr)
	if err != nil {
		return nil, err
	}
	defer ln.Close()
	file, err := ln.(*net.TCPListener).File()
	if err != nil {
		return nil, err
	}
	// Call listen again to get the longest backlog that the kernel allows. Go falls back to 128 if a sandbox
	// hides the somaxconn file.
	raw, err := file.SyscallConn()
	if err == nil {
		ctrlErr := raw.Control(func(fd uintptr) { err = os.NewSyscallError("listen", unix.Listen(int(fd), listenBacklog)) })
		err = errors.Join(err, ctrlErr)
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return &Listener{file, raw, ln.Addr()}, nil
}

func setOptions(fd int) error {
	for _, o := range []struct {
		name              string
		level, opt, value int
	}{
		{"SO_SNDBUF", unix.SOL_SOCKET, unix.SO_SNDBUF, sendBuffer},
		{"TCP_NODELAY", unix.IPPROTO_TCP, unix.TCP_NODELAY, 1},
		{"SO_KEEPALIVE", unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
		{"TCP_KEEPIDLE", unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, int(keepAlive.Seconds())},
		{"TCP_KEEPINTVL", unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, int(keepAlive.Seconds())},
		{"TCP_USER_TIMEOUT", unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds())},
	} {
		if err := unix.SetsockoptInt(fd, o.level, o.opt, o.value); err != nil {
			return fmt.Errorf("%s: %w", o.name, err)
		}
	}
	return nil
}

// Addr is the address that was bound.
func (ln *Listener) Addr() net.Addr { return ln.addr }

// Accept waits for a connection. After Close, the error is os.ErrClosed.
func (ln *Listener) Accept() (fd int, addr netip.AddrPort, err error) {
	waitErr := ln.raw.Read(func(listener uintptr) bool {
		var sa unix.Sockaddr
		fd, sa, err = acceptQueued(int(listener))
		switch a := sa.(type) {
		case *unix.SockaddrInet4:
			addr = netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
		case *unix.SockaddrInet6:
			addr = netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
		}
		return err != unix.EAGAIN
	})
	if waitErr != nil {
		return -1, addr, os.ErrClosed // Read fails only after Close
	}
	return fd, addr, os.NewSyscallError("accept4", err)
}

// acceptQueued takes the next connection from a listener's queue. It retries an interrupted or aborted accept at once:
// Go's poller is edge-triggered, so it would not report the connections that are already queued.
func acceptQueued(listener int) (fd int, sa unix.Sockaddr, err error) {
	for {
		fd, sa, err = unix.Accept4(listener, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		if err != unix.EINTR && err != unix.ECONNABORTED {
			return fd, sa, err
		}
	}
}
