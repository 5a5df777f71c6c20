package gateway

import (
	"context"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"ticketing.example/internal/base/connlimit"
	"ticketing.example/internal/base/sys"
)

// A lock must not be granted to an HTTP caller that has gone. This file detects such callers: a closed
// connection by polling the socket, and a vanished host by TCP timeouts, as on the client port (protocol
// §1.9).
const (
	keepAlive   = 15 * time.Second
	userTimeout = 60 * time.Second
)

// Listen binds the port for Serve.
func Listen(addr string) (net.Listener, error) {
	cfg := net.ListenConfig{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: keepAlive, Interval: keepAlive},
		Control:         func(_, _ string, raw syscall.RawConn) error { return sys.SetUserTimeout(raw, userTimeout) }, // accepted sockets inherit it
	}
	cfg.SetMultipathTCP(false) // MPTCP does not support TCP_USER_TIMEOUT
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

// raiseBacklog requests the longest accept queue that the kernel allows. Go falls back to 128 where a sandbox
// hides net.core.somaxconn.
func raiseBacklog(ln *net.TCPListener) error {
	raw, err := ln.SyscallConn()
	if err != nil {
		return err
	}
	return sys.RaiseBacklog(raw)
}

// onSocket calls f with the descriptor of a request's connection, if that is TCP. It fails if
// the connection is closed.
func onSocket(r *http.Request, f func(fd int)) error {
	socket, ok := connlimit.Conn(r).(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) { f(int(fd)) })
}

// hungUp reports whether the caller has closed its connection. A write would still succeed, and
// net/http cancels the request only once its background read has run.
func hungUp(r *http.Request) (closed bool) {
	err := onSocket(r, func(fd int) { closed = sys.HungUp(fd) })
	return closed || err != nil
}

const (
	// Each waiting caller is checked every hangupCheckInterval, plus hangupCheckPerWaiter times the number of
	// waiters. That bounds the total at 4,000 checks per second.
	hangupCheckInterval  = 100 * time.Millisecond
	hangupCheckPerWaiter = 250 * time.Microsecond

	// maxPipelined is how many unread bytes may follow a waiting request. It is far below a socket's buffer
	// size, because a FIN cannot arrive while the buffer is full.
	maxPipelined = 16 << 10
)

// watchCaller returns a context that is canceled when the caller hangs up. The request's own context is not
// enough: net/http stops watching a connection at the first byte after the body. The handler must call stop
// before it responds.
func (g *Gateway) watchCaller(ctx context.Context, w http.ResponseWriter, r *http.Request) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	interval := func() time.Duration {
		return hangupCheckInterval + time.Duration(g.waiters.Load())*hangupCheckPerWaiter
	}
	var mu sync.Mutex
	var next *time.Timer
	var drain floodDrain
	mu.Lock()
	defer mu.Unlock()
	next = time.AfterFunc(interval(), func() {
		mu.Lock()
		defer mu.Unlock()
		if ctx.Err() != nil {
			return
		}
		_ = onSocket(r, drain.check) // hungUp reports a closed connection
		if hungUp(r) {
			cancel()
		} else {
			next.Reset(interval())
		}
	})
	return ctx, func() {
		mu.Lock()
		defer mu.Unlock()
		cancel()
		next.Stop()
		if drain.discarded {
			w.Header().Set("Connection", "close") // so the caller sends its pipelined requests again
		}
	}
}

// floodDrain discards a connection's input once more than maxPipelined bytes have been unread.
type floodDrain struct {
	flooded, discarded bool
}

// check discards nothing when it first finds a flood, so that net/http can finish reading a TLS record before bytes go missing.
// Later checks discard even a few bytes. Those can fill the buffer, because the kernel frees merged segments only as a whole.
func (d *floodDrain) check(fd int) {
	if !d.flooded {
		d.flooded = sys.Unread(fd) > maxPipelined
		return
	}
	d.discarded = true
	const reads = 256 // 256 × 16 KiB is Linux's largest send buffer
	buf := make([]byte, maxPipelined)
	for range reads {
		if !sys.ReadNow(fd, buf) {
			return
		}
	}
}
