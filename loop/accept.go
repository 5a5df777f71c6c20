package loop

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/codec"
)

// listener is a port for clients of one protocol.
type listener struct {
	file     *os.File
	addr     net.Addr
	protocol codec.Protocol
}

// ErrV3Addr is wrapped by the error of New if it is Config.V3Addr that cannot be bound.
var ErrV3Addr = errors.New("V3_ADDR")

// openListeners binds the port of protocol 1, and then that of protocol 3 if there is one.
func (srv *Server) openListeners() error {
	file, addr, err := listen(srv.cfg.ListenAddr)
	if err != nil {
		return fmt.Errorf("LISTEN_ADDR %s: %w", srv.cfg.ListenAddr, err)
	}
	srv.listeners = []listener{{file, addr, codec.Protocol1}}
	if srv.cfg.V3Addr == "" {
		return nil
	}
	if file, addr, err = listen(srv.cfg.V3Addr); err != nil {
		srv.closeListeners()
		return fmt.Errorf("%w %s: %w", ErrV3Addr, srv.cfg.V3Addr, err)
	}
	srv.listeners = append(srv.listeners, listener{file, addr, codec.Protocol3})
	return nil
}

func (srv *Server) closeListeners() {
	for _, ln := range srv.listeners {
		ln.file.Close()
	}
}

// listen binds addr. Options that every client's socket needs are set on the
// listening one: Linux hands them down, so they cost no call for each connection.
// There is no SO_REUSEPORT, so a second server on the address fails to start.
// SO_REUSEADDR, which Go sets, lets a server start right after another was killed.
//
// The listener is returned as a file, because accept wants the descriptors of the
// connections for itself.
func listen(addr string) (*os.File, net.Addr, error) {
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
		return nil, nil, err
	}
	defer ln.Close()
	file, err := ln.(*net.TCPListener).File()
	if err != nil {
		return nil, nil, err
	}
	// The queue of connections that are not yet accepted shall be as long as the
	// kernel allows. Go makes it 128 where a sandbox hides the file that says so.
	raw, err := file.SyscallConn()
	if err == nil {
		ctrlErr := raw.Control(func(fd uintptr) { err = os.NewSyscallError("listen", unix.Listen(int(fd), listenBacklog)) })
		err = errors.Join(err, ctrlErr)
	}
	if err != nil {
		file.Close()
		return nil, nil, err
	}
	return file, ln.Addr(), nil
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

// accept takes connections until the listener is closed. No other error ends it: out
// of descriptors or memory, it waits a little and tries again.
func (srv *Server) accept(ln listener) error {
	raw, err := ln.file.SyscallConn()
	if err != nil {
		return err
	}
	pause := acceptRetryMin
	var shortage, full logLimit
	for {
		fd, addr, err := acceptOne(raw)
		switch {
		case errors.Is(err, os.ErrClosed) && srv.draining.Load():
			return nil
		case errors.Is(err, os.ErrClosed):
			return err
		case err != nil:
			srv.failed.Add(1)
			srv.logLimited(&shortage, slog.LevelError, "cannot accept; trying again", "error", err)
			time.Sleep(pause)
			pause = min(2*pause, acceptRetryMax)
			continue
		}
		pause = acceptRetryMin
		if !srv.takeConnection() {
			srv.refused.Add(1)
			srv.logLimited(&full, slog.LevelWarn, "connection refused: MAX_CONNECTIONS reached", "limit", srv.cfg.MaxConnections, "client", addr.String())
			_ = unix.Close(fd)
			continue
		}
		srv.admit(fd, addr, ln.protocol)
	}
}

// takeConnection counts a connection, unless MAX_CONNECTIONS is reached.
func (srv *Server) takeConnection() bool {
	for live := srv.live.Load(); live < int64(srv.cfg.MaxConnections); live = srv.live.Load() {
		if srv.live.CompareAndSwap(live, live+1) {
			return true
		}
	}
	return false
}

// acceptOne waits for a connection.
func acceptOne(raw syscall.RawConn) (fd int, addr netip.AddrPort, err error) {
	waitErr := raw.Read(func(listener uintptr) bool {
		var sa unix.Sockaddr
		fd, sa, err = unix.Accept4(int(listener), unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		switch a := sa.(type) {
		case *unix.SockaddrInet4:
			addr = netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
		case *unix.SockaddrInet6:
			addr = netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
		}
		return err != unix.EAGAIN && err != unix.EINTR && err != unix.ECONNABORTED
	})
	if waitErr != nil {
		return -1, addr, os.ErrClosed // there is no other reason
	}
	return fd, addr, os.NewSyscallError("accept4", err)
}

// admit gives a connection to a loop, after its TLS handshake if there
// is one.
func (srv *Server) admit(fd int, addr netip.AddrPort, protocol codec.Protocol) {
	srv.cfg.Processors.Enter()
	defer srv.cfg.Processors.Leave()
	srv.accepted.Add(1)
	srv.countChurn()
	s := srv.newSession(fd, addr, protocol)
	if cfg := srv.tls.Load(); cfg != nil {
		srv.startHandshake(s, cfg)
	} else {
		srv.giveToLoop(s)
	}
}

// Dial connects a client in this process, which needs neither TLS nor a secret. The connection
// counts against MAX_CONNECTIONS, but is not refused for it.
func (srv *Server) Dial() (net.Conn, error) {
	if srv.draining.Load() {
		return nil, ErrStopped
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	theirs := os.NewFile(uintptr(fds[1]), "server")
	defer theirs.Close()
	srv.live.Add(1)
	srv.accepted.Add(1)
	s := srv.newSession(fds[0], netip.MustParseAddrPort("127.0.0.1:0"), codec.Protocol1)
	s.trusted = true
	srv.giveToLoop(s)
	return net.FileConn(theirs)
}

func (srv *Server) newSession(fd int, addr netip.AddrPort, protocol codec.Protocol) *session {
	return &session{fd: fd, addr: addr, accepted: srv.clock(), wire: codec.Wire{Protocol: protocol, Extends: srv.cfg.MaxHold > 0}}
}

// giveToLoop gives s to the loop with the fewest connections.
func (srv *Server) giveToLoop(s *session) {
	srv.placing.Lock()
	l := srv.loops[0]
	for _, o := range srv.loops[1:] {
		if o.placed.Load() < l.placed.Load() {
			l = o
		}
	}
	l.placed.Add(1)
	srv.placing.Unlock()
	if !l.do(func() { l.open(s) }) {
		_ = unix.Close(s.fd)
		srv.connectionGone()
	}
}

// open begins a session: its loop polls the socket, and the server speaks first
// (§8.1).
func (l *loop) open(s *session) {
	err := l.thread.Load().poll(l, s.fd, forInput)
	if err != nil {
		l.srv.failed.Add(1)
		l.srv.logLimited(&l.srv.dropped, slog.LevelError, "connection dropped: a loop cannot serve it", "client", s.addr.String(), "error", err)
		_ = unix.Close(s.fd)
		l.placed.Add(-1)
		l.srv.connectionGone()
		return
	}
	l.attach(s)
	l.srv.connections.add(s, l.srv.at(s.accepted))
	if s.trusted && l.srv.sharing.rules.Load() != nil {
		l.joinTeam(s, newTeam(len(l.srv.loops)))
	}
	if s.tls != nil {
		s.tls.pipe.spare = &l.spare
	}
	l.greet(s)
	if l.draining {
		l.endSession(s, EndNotActive)
	}
}
