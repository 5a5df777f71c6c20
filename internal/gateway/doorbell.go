package gateway

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/procs"
)

// doorbell asks for processors as soon as an HTTP socket has input. While busy event loops have all
// processors, Go polls its own sockets only every 10 ms. But a goroutine that returns from a system
// call runs when a loop next yields, and it needs no spare processor, which would slow the loops.
type doorbell struct {
	epoll, stop int // stop is an eventfd
}

func newDoorbell() (*doorbell, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	b := &doorbell{epoll: epoll}
	if b.stop, err = unix.Eventfd(0, unix.EFD_CLOEXEC); err == nil {
		err = b.add(b.stop)
	}
	if err != nil {
		b.close()
		return nil, os.NewSyscallError("eventfd", err)
	}
	return b, nil
}

func (b *doorbell) add(fd int) error {
	return unix.EpollCtl(b.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLET})
}

// watch adds a listener or a connection until it closes. A failure only costs latency.
func (b *doorbell) watch(socket any) {
	if conn, ok := socket.(syscall.Conn); ok {
		if raw, err := conn.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { _ = b.add(int(fd)) })
		}
	}
}

// run calls ring for input, at most once in a while, until ctx is done.
func (b *doorbell) run(ctx context.Context, ring func()) {
	stopped := make(chan struct{})
	context.AfterFunc(ctx, func() { _, _ = unix.Write(b.stop, []byte{1, 0, 0, 0, 0, 0, 0, 0}); close(stopped) })
	for events := make([]unix.EpollEvent, 64); ctx.Err() == nil; {
		if _, err := unix.EpollWait(b.epoll, events, -1); errors.Is(err, unix.EINTR) {
			continue
		}
		ring()
		select {
		case <-time.After(procs.Quiet / 2): // the processors stay that long
		case <-ctx.Done():
		}
	}
	<-stopped
}

func (b *doorbell) close() {
	unix.Close(b.epoll)
	unix.Close(b.stop)
}
