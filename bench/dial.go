package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"ticketing.example/auth"
	"ticketing.example/bench/engine"
)

// ErrNoSession is in the chain of every error that says: a session with the
// server could not be had, or was not kept.
var ErrNoSession = errors.New("no session")

// dialers is how many connections are made at once.
const dialers = 32

// link is a connection that is ready for requests: a descriptor that does not
// block.
type link int

// none is no link.
const none link = -1

func (l link) close() {
	if l != none {
		_ = unix.Close(int(l))
	}
}

// dialAll makes the connections of a run, all to the same address.
func (r *run) dialAll(ctx context.Context) (links []link, err error) {
	links = slices.Repeat([]link{none}, r.cfg.Connections)
	defer func() {
		if err != nil {
			for _, l := range links {
				l.close()
			}
		}
	}()
	if links[0], err = r.dialFirst(ctx); err != nil {
		return links, err
	}
	var work sync.WaitGroup
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	room := make(chan struct{}, dialers)
	for i := 1; i < len(links); i++ {
		room <- struct{}{}
		work.Go(func() {
			defer func() { <-room }()
			if ctx.Err() != nil {
				return
			}
			var err error
			if links[i], err = r.dial(ctx, r.addr, false); err != nil {
				cancel(fmt.Errorf("%w: connection %d of %d to %s: %w", ErrNoSession, i+1, len(links), r.addr, err))
			}
		})
	}
	work.Wait()
	if ctx.Err() != nil {
		return links, context.Cause(ctx)
	}
	return links, nil
}

// dial connects and shakes hands (§8), and if asked to, makes sure that the node
// executes requests.
func (r *run) dial(ctx context.Context, addr string, leads bool) (l link, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, auth.Timeout, fmt.Errorf("no session within %v; a server that requires TLS waits for a client with TLS", auth.Timeout))
	defer cancel()
	var dialer net.Dialer
	raw, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return none, plainNetwork(err)
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	defer stop()
	conn := raw
	defer func() {
		if err != nil {
			raw.Close()
			if ctx.Err() != nil {
				err = context.Cause(ctx)
			}
		}
	}()
	if r.cfg.TLS != nil {
		if conn, err = shakeTLS(ctx, raw, r.cfg.TLS, addr); err != nil {
			return none, fmt.Errorf("TLS: %w", withLimitHint(err))
		}
	}
	if err := r.login(conn, leads); err != nil {
		return none, withLimitHint(err)
	}
	if !stop() {
		return none, context.Cause(ctx)
	}
	if r.cfg.TLS != nil {
		return r.bridge(conn)
	}
	fd, err := engine.Detach(raw.(*net.TCPConn))
	return link(fd), err
}

// withLimitHint adds the likely cause of a connection that the server closes during the handshake.
func withLimitHint(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.EPIPE) {
		return fmt.Errorf("%w; the server may have reached MAX_CONNECTIONS, or the user its max_connections", err)
	}
	return err
}

// plainNetwork drops what callers name themselves.
func plainNetwork(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		err = op.Err
		var call *os.SyscallError
		if errors.As(err, &call) {
			err = call.Err
		}
	}
	return err
}

func shakeTLS(ctx context.Context, raw net.Conn, cfg *tls.Config, addr string) (net.Conn, error) {
	if cfg.ServerName == "" && !cfg.InsecureSkipVerify {
		host, _, _ := net.SplitHostPort(addr)
		cfg = cfg.Clone()
		cfg.ServerName = host
	}
	conn := tls.Client(raw, cfg)
	return conn, conn.HandshakeContext(ctx)
}

// bridge gives a TLS connection a descriptor: one end of a pair of sockets, the
// other end of which is copied from and to it.
func (r *run) bridge(conn net.Conn) (link, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return none, err
	}
	near, far := link(pair[0]), os.NewFile(uintptr(pair[1]), "far")
	inner, err := net.FileConn(far)
	far.Close()
	if err == nil {
		err = unix.SetNonblock(pair[0], true)
	}
	if err != nil {
		near.close()
		return none, err
	}
	// The end of either side is the end of both.
	carry := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src)
		_ = dst.Close()
		_ = src.Close()
	}
	r.bridges.Go(func() { carry(conn, inner) })
	r.bridges.Go(func() { carry(inner, conn) })
	return near, nil
}
