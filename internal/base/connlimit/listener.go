package connlimit

import (
	"errors"
	"log/slog"
	"net"
	"syscall"
	"time"

	"ticketing.example/internal/base/loglimit"
)

const (
	acceptRetryDelay  = 50 * time.Millisecond
	acceptLogInterval = time.Second
)

// Retrying returns a listener that outlasts a failed system call, as for a lack of kernel memory or of epoll watches.
// An http.Server retries only if it lacks descriptors, and otherwise closes its port for good.
// Only one goroutine may call Accept.
func Retrying(ln net.Listener, log *slog.Logger) net.Listener {
	return &retryingListener{Listener: ln, log: log}
}

type retryingListener struct {
	net.Listener
	log   *slog.Logger
	limit loglimit.Limit
}

func (ln *retryingListener) Accept() (net.Conn, error) {
	for {
		conn, err := ln.Listener.Accept()
		if _, failedCall := errors.AsType[syscall.Errno](err); !failedCall { // success, or another error such as net.ErrClosed
			return conn, err
		}
		if times, ok := ln.limit.Allow(acceptLogInterval); ok {
			ln.log.Error("cannot accept; trying again", "error", err, "times", times)
		}
		time.Sleep(acceptRetryDelay)
	}
}
