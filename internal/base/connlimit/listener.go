package connlimit

import (
	"errors"
	"log/slog"
	"net"
	"syscall"
	"time"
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
	log      *slog.Logger
	loggedAt time.Time
	failures int // counted since loggedAt
}

func (ln *retryingListener) Accept() (net.Conn, error) {
	for {
		conn, err := ln.Listener.Accept()
		if _, failedCall := errors.AsType[syscall.Errno](err); !failedCall { // success, or another error such as net.ErrClosed
			return conn, err
		}
		ln.failures++
		if time.Since(ln.loggedAt) >= acceptLogInterval {
			ln.log.Error("cannot accept; trying again", "error", err, "times", ln.failures)
			ln.loggedAt, ln.failures = time.Now(), 0
		}
		time.Sleep(acceptRetryDelay)
	}
}
