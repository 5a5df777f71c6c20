package loop

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/certs"
)

// This file has the helpers for TLS: certificates, servers, and wrappers for a client's socket.

var (
	defaultServerTLS *tls.Config // the configuration that startServer uses
	defaultSendsFIN  bool        // clients send a FIN behind close_notify
)

// runOverTLS runs test as a subtest in which startServer and dial use TLS. With fin, a half-close sends a FIN after
// close_notify.
func runOverTLS(t *testing.T, name string, version uint16, fin bool, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		defaultServerTLS, defaultSendsFIN = newServerTLS(t), fin
		defaultServerTLS.MaxVersion = version
		defer func() { defaultServerTLS, defaultSendsFIN = nil, false }()
		test(t)
	})
}

// startTLSServer runs a server with TLS and one loop.
func startTLSServer(t *testing.T) *Server {
	t.Helper()
	return startServer(t, func(c *Config) { c.Loops, c.TLS = 1, newServerTLS(t) })
}

// newServerTLS returns a server's configuration with a new certificate for 127.0.0.1.
func newServerTLS(t testing.TB) *tls.Config {
	t.Helper()
	return &tls.Config{Certificates: []tls.Certificate{newSelfSignedCert(t)}}
}

// newSelfSignedCert returns a certificate with the name "test", for a server or a client.
func newSelfSignedCert(t testing.TB) tls.Certificate {
	t.Helper()
	c, err := (&certs.CA{}).Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "test"}, NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA: true, BasicConstraintsValid: true,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// newCertPool returns a pool that trusts only c.
func newCertPool(c tls.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(c.Leaf)
	return pool
}

// mustHandshakeTLS does the handshake on c, as a client that trusts any server.
func mustHandshakeTLS(t testing.TB, c net.Conn, cfg *tls.Config) *tls.Conn {
	t.Helper()
	cfg.InsecureSkipVerify = true
	tc := tls.Client(strictEOFConn{c}, cfg)
	_ = c.SetDeadline(time.Now().Add(replyTimeout))
	if err := tc.Handshake(); err != nil {
		t.Fatalf("handshake: %v", err)
	}
	return tc
}

// errNoCloseNotify reports a FIN without a close_notify before it, which crypto/tls would accept silently.
var errNoCloseNotify = errors.New("the stream was cut")

// strictEOFConn turns a socket's EOF into errNoCloseNotify. So a tls.Conn above it returns io.EOF only after
// close_notify.
type strictEOFConn struct{ net.Conn }

func (s strictEOFConn) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if err == io.EOF {
		err = errNoCloseNotify
	}
	return n, err
}

// bufferingConn is a client's socket that can keep writes in memory, so that a test can split them at any byte.
type bufferingConn struct {
	strictEOFConn
	mu        sync.Mutex
	buffering bool
	buffer    []byte
}

func (w *bufferingConn) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.buffering {
		return w.Conn.Write(b)
	}
	w.buffer = append(w.buffer, b...)
	return len(b), nil
}

// SetWriteDeadline does nothing: crypto/tls sets one that has passed behind
// close_notify, before that is sent.
func (*bufferingConn) SetWriteDeadline(time.Time) error { return nil }

// startBuffering keeps all later writes in memory.
func (w *bufferingConn) startBuffering() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.buffering = true
}

// buffered returns the number of bytes in the buffer.
func (w *bufferingConn) buffered() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.buffer)
}

// take removes at most n bytes from the buffer, and returns them.
func (w *bufferingConn) take(n int) []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	n = min(n, len(w.buffer))
	b := w.buffer[:n:n]
	w.buffer = w.buffer[n:]
	return b
}
