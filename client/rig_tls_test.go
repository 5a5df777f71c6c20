package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/cmd/ticketing/certs"
)

// This file has the rig's TLS: certificates, and a dialer that puts TLS in front of the scripted server.

// inVirtualTimeWithTLS is like inVirtualTime, with these TLS configurations. Every address leads to r.srv.
func inVirtualTimeWithTLS(t *testing.T, serverConfig, clientConfig *tls.Config, f func(r *rig, d *tlsDialer)) {
	d := &tlsDialer{server: serverConfig}
	inVirtualTime(t, func(cfg *client.Config) {
		cfg.TLS = clientConfig
		cfg.DialContext = d.dial
	}, func(r *rig) {
		d.srv = r.srv
		f(r, d)
	})
}

// newServerTLS returns a server's configuration with testCert.
func newServerTLS() *tls.Config { return &tls.Config{Certificates: []tls.Certificate{testCert()}} }

// newTrustedRoots returns a pool that trusts testCert.
func newTrustedRoots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(testCert().Leaf)
	return pool
}

// testCert returns the same certificate each time. It is valid both now and in 2000, where virtual time starts.
var testCert = sync.OnceValue(func() tls.Certificate { return newCertExpiringIn(2099) })

// newCertExpiringIn returns a self-signed certificate for the host a, valid from 1998 until the start of year.
func newCertExpiringIn(year int) tls.Certificate {
	c, err := (&certs.CA{}).Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "a"}, DNSNames: []string{"a"},
		NotBefore: time.Date(1998, 1, 1, 0, 0, 0, 0, time.UTC), NotAfter: time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC),
		IsCA: true, BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		panic(err)
	}
	return c
}

// tlsDialer connects to a scripted server through TLS.
type tlsDialer struct {
	srv      *scripted.Server
	server   *tls.Config
	wrapConn func(net.Conn) net.Conn // wraps the client's connection below TLS; may be nil
	lastAddr string                  // the address of the latest dial
}

// dial is the client's DialContext.
func (d *tlsDialer) dial(_ context.Context, _, addr string) (net.Conn, error) {
	d.lastAddr = addr
	here, there := net.Pipe()
	go func() {
		conn := tls.Server(newBufferedConn(there), d.server)
		// Only one goroutine does the handshake: a bubble's clock stops while another waits for its mutex.
		if conn.Handshake() != nil {
			conn.Close()
			return
		}
		d.srv.Accept(conn)
	}()
	if d.wrapConn != nil {
		here = d.wrapConn(here)
	}
	return here, nil
}

// bufferedConn gives the server's side of a pipe the buffer that a socket has: both
// sides of TLS write without reading when a handshake fails.
type bufferedConn struct {
	net.Conn
	out chan []byte // nil: the end
}

// newBufferedConn wraps conn, and starts the goroutine that writes to it.
func newBufferedConn(conn net.Conn) *bufferedConn {
	b := &bufferedConn{Conn: conn, out: make(chan []byte, 1000)}
	go func() {
		for p := <-b.out; p != nil; p = <-b.out {
			if _, err := conn.Write(p); err != nil {
				break
			}
		}
		conn.Close()
	}()
	return b
}

func (b *bufferedConn) Write(p []byte) (int, error) {
	b.out <- slices.Clone(p)
	return len(p), nil
}

// SetWriteDeadline does nothing. TLS sets one that has passed when it has closed its side,
// and what is in the buffer still arrives.
func (b *bufferedConn) SetWriteDeadline(time.Time) error { return nil }

func (b *bufferedConn) Close() error {
	b.out <- nil
	return nil
}
