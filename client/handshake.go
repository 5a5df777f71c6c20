package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// timeouts bound the steps of a new connection.
type timeouts struct {
	connect  time.Duration
	tls      time.Duration // 0: the TLS handshake has what is left of connect
	greeting time.Duration
	hello    time.Duration
}

func (c *Client) usualTimeouts() timeouts {
	usual := timeouts{connect: connectTimeout, greeting: greetingTimeout, hello: helloTimeout}
	if len(c.cfg.Addrs) > 1 {
		usual.connect = clusterConnectTimeout
	}
	return usual
}

// open connects to addr and carries out the client's side of protocol §8. It fails
// if ctx ends first. The session it returns is ready for requests; run has not been called.
func (c *Client) open(ctx context.Context, addr string, limits timeouts) (*session, error) {
	c.secrets.refresh(ctx, c.ctx, c.log)
	dialing, cancel := context.WithTimeout(ctx, limits.connect)
	defer cancel()
	c.noteProgress(fmt.Errorf("%s: %w", addr, errConnecting))
	transport, err := c.cfg.DialContext(dialing, "tcp", addr)
	if err != nil {
		if dialing.Err() != nil && !errors.Is(err, errResolving) {
			err = fmt.Errorf("%s: %w", addr, errConnecting) // not the context's error: the caller's has not ended
		}
		return nil, dialError{err}
	}
	raw := &countedConn{Conn: transport}
	if limits.tls > 0 {
		dialing, cancel = context.WithTimeout(ctx, limits.tls)
		defer cancel()
	}
	s, err := c.handshake(dialing, addr, raw)
	if err == nil {
		err = s.login(ctx, limits.greeting)
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return s, nil
}

// handshake makes a session of a connection, with TLS if the settings say so.
func (c *Client) handshake(ctx context.Context, addr string, raw *countedConn) (*session, error) {
	c.drawID()
	s := newSession(c, addr, raw, raw)
	_, s.direct.possible = raw.Conn.(*net.TCPConn)
	if c.cfg.TLS != nil {
		cfg := c.cfg.TLS
		if cfg.ServerName == "" && !cfg.InsecureSkipVerify {
			host, _, _ := net.SplitHostPort(addr)
			cfg = cfg.Clone()
			cfg.ServerName = host
		}
		conn := tls.Client(raw, cfg)
		if err := conn.HandshakeContext(ctx); err != nil {
			return nil, tlsError(ctx, addr, err)
		}
		s.conn = conn
	}
	return s, nil
}

// login reads the server's greeting and answers it (protocol §8).
func (s *session) login(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { s.raw.Close() })
	defer stop()
	s.secret = s.c.secrets.pick()
	if s.conn == s.raw && s.secret == nil {
		// A server that speaks TLS waits for the client to begin. Empty frames, as
		// long as the header of a TLS record, make it refuse the client instead.
		nudge := time.AfterFunc(tlsNudgeDelay, func() { _, _ = s.raw.Conn.Write([]byte("\n\n\n\n\n")) })
		defer nudge.Stop()
	}
	silent := fmt.Errorf("%s: %w", s.addr, errNoGreeting)
	s.c.noteProgress(silent)
	err := auth.Login(s.conn, s.secret)
	switch mismatch, ok := errors.AsType[auth.MismatchError](err); {
	case err == nil:
		return nil
	case ok:
		return &HandshakeError{Addr: s.addr, Reason: mismatch.Error(), final: true}
	case ctx.Err() != nil:
		return silent
	case isCertificateAlert(err):
		return &HandshakeError{Addr: s.addr, Reason: "the server does not accept the client's certificate", Err: err}
	}
	return withLimitHint(brokenError(s.addr, err))
}

// tlsError distinguishes what settings cause from what a network does.
func tlsError(ctx context.Context, addr string, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%s: TLS: %w", addr, errConnecting)
	}
	reason := ""
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		reason = "the server does not speak TLS"
	} else if isCertificateError(err) {
		reason = "the server's certificate is not accepted"
	} else if isCertificateAlert(err) {
		reason = "the server does not accept the client's certificate"
	} else if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		reason = "the server aborted the TLS handshake"
	} else if ok && op.Op != "local error" || errors.Is(err, io.EOF) {
		return withLimitHint(fmt.Errorf("%s: TLS: %w", addr, err))
	}
	if reason == "" {
		return fmt.Errorf("%s: TLS: %w", addr, err)
	}
	return &HandshakeError{Addr: addr, Reason: reason, Err: err}
}

func isCertificateError(err error) bool {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return true
	}
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		return true
	}
	_, ok := errors.AsType[x509.UnknownAuthorityError](err)
	return ok
}

// isCertificateAlert reports whether err is a TLS alert by which a server
// refuses the client's certificate. With TLS 1.3 it comes after the client's
// side of the handshake is done, in answer to the first Read.
func isCertificateAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || op.Op != "remote error" {
		return false
	}
	const first, last, unknownCA, accessDenied, required = 42, 46, 48, 49, 116 // RFC 8446 §6.2
	for _, alert := range []tls.AlertError{first, 43, 44, 45, last, unknownCA, accessDenied, required} {
		if op.Err.Error() == alert.Error() {
			return true
		}
	}
	return false
}

// mismatchWeight returns for how many refusals err counts: 0 for what may pass, 1 for
// what only other settings cure, and all that it takes when the greeting says so.
func mismatchWeight(err error) int {
	if handshake, ok := errors.AsType[*HandshakeError](err); ok && handshake.final {
		return mismatchRounds
	} else if ok {
		return 1
	}
	if server, ok := errors.AsType[*ServerError](err); ok && server.Reason == codec.ReasonAuthFailed.String() {
		return 1
	}
	return 0
}

// countedConn counts the bytes that the transport has taken. Under TLS it
// stands below the encryption: what the TLS connection reports as unwritten
// may have left all the same, what this one has not counted has not.
type countedConn struct {
	net.Conn
	written atomic.Int64
	calls   atomic.Int64
}

// Write passes p on. A transport that reports a nonsensical count is taken to
// have written everything: that never makes a sent byte an unsent one.
func (c *countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if n < 0 || n > len(p) {
		n = len(p)
	}
	c.written.Add(int64(n))
	c.calls.Add(1)
	return n, err
}
