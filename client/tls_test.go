package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/certs"
)

// certificate makes a self-signed certificate for host a that is valid in the
// bubbles' year 2000 and now.
var certificate = sync.OnceValue(func() tls.Certificate { return certificateUntil(2099) })

func certificateUntil(year int) tls.Certificate {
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

func roots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(certificate().Leaf)
	return pool
}

// tlsDials connects to r.srv by TLS; wrap may put something below the client's
// side of it.
type tlsDials struct {
	srv    *scripted.Server
	server *tls.Config
	wrap   func(net.Conn) net.Conn
	addr   string // the last one
}

func (d *tlsDials) dial(_ context.Context, _, addr string) (net.Conn, error) {
	d.addr = addr
	here, there := net.Pipe()
	go func() {
		conn := tls.Server(newBuffered(there), d.server)
		// Only one goroutine does the handshake: a bubble's clock stops while another waits for its mutex.
		if conn.Handshake() != nil {
			conn.Close()
			return
		}
		d.srv.Accept(conn)
	}()
	if d.wrap != nil {
		here = d.wrap(here)
	}
	return here, nil
}

// tlsBubble is bubble with TLS. The dials are filled in when the rig is there.
func tlsBubble(t *testing.T, server, own *tls.Config, f func(r *rig, d *tlsDials)) {
	d := &tlsDials{server: server}
	bubble(t, func(cfg *client.Config) {
		cfg.TLS = own
		cfg.DialContext = d.dial
	}, func(r *rig) {
		d.srv = r.srv
		f(r, d)
	})
}

// buffered gives the server's side of a pipe the buffer that a socket has: both
// sides of TLS write without reading when a handshake fails.
type buffered struct {
	net.Conn
	out chan []byte // nil: the end
}

func newBuffered(conn net.Conn) *buffered {
	b := &buffered{Conn: conn, out: make(chan []byte, 1000)}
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

func (b *buffered) Write(p []byte) (int, error) {
	b.out <- slices.Clone(p)
	return len(p), nil
}

// SetWriteDeadline does nothing. TLS sets one that has passed when it has closed its side,
// and what is in the buffer still arrives.
func (b *buffered) SetWriteDeadline(time.Time) error { return nil }

func (b *buffered) Close() error {
	b.out <- nil
	return nil
}

func serverTLS() *tls.Config { return &tls.Config{Certificates: []tls.Certificate{certificate()}} }

func TestClient_4_TLS(t *testing.T) {
	tlsBubble(t, serverTLS(), &tls.Config{RootCAs: roots()}, func(r *rig, _ *tlsDials) {
		r.srv.MaxHold(time.Hour)
		if err := r.must("k", client.AutoExtend()).Release(r.ctx); err != nil {
			t.Fatal(err)
		}
	})
}

// A server that accepts, and does not answer the TLS handshake, is left.
func TestClient_4_AServerThatHangsInTheHandshake(t *testing.T) {
	tlsBubble(t, serverTLS(), &tls.Config{RootCAs: roots()}, func(r *rig, d *tlsDials) {
		d.wrap = func(conn net.Conn) net.Conn {
			d.wrap = nil // the next connection works
			conn.Close()
			hangs, _ := net.Pipe()
			return hangs
		}
		r.must("k")
	})
}

// Where a byte may leave under TLS: in the transport's Write, below the
// encryption. What the TLS connection reports as unwritten says nothing.
func TestClient_2_5_UnderTLSTheTransportDecidesWhatWasSent(t *testing.T) {
	for _, tc := range []struct {
		pass int // bytes of the record that leave
		sent bool
	}{{0, false}, {1, true}, {5, true}, {30, true}} {
		tlsBubble(t, serverTLS(), &tls.Config{RootCAs: roots()}, func(r *rig, d *tlsDials) {
			armed, used := false, false
			d.wrap = func(conn net.Conn) net.Conn {
				return &faultyConn{Conn: conn, fault: func([]byte) (int, error) {
					if !armed || used {
						return 0, nil
					}
					used = true
					return tc.pass, errFault
				}}
			}
			r.must("first")
			armed = true
			res := r.acquire(r.ctx, "k")
			if !used {
				t.Fatal("the fault was not met")
			}
			if tc.sent {
				wantError(t, res.err, client.ErrIndeterminate, client.ClassIndeterminate)
			} else if res.err != nil {
				t.Fatalf("no byte left, and the call ended with %v", res.err)
			}
			r.at(60 * sec)
			want := 2
			if tc.sent {
				want = 1
			}
			if n := len(r.frames(codec.OpAcquire)); n != want {
				t.Fatalf("pass %d: %d acquires arrived, want %d", tc.pass, n, want)
			}
		})
	}
}

func TestClient_4_TLSMismatchesAreClearErrors(t *testing.T) {
	wantHandshake := func(t *testing.T, r *rig, text string) {
		t.Helper()
		res := r.acquire(r.ctx, "k", client.Wait(30*sec))
		wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
		var h *client.HandshakeError
		if !errors.As(res.err, &h) || !strings.Contains(h.Error(), text) {
			t.Fatalf("error is %v, want one that says %q", res.err, text)
		}
		if res.at > 2*sec {
			t.Fatalf("it took %v", res.at)
		}
	}
	t.Run("unknown authority", func(t *testing.T) {
		tlsBubble(t, serverTLS(), &tls.Config{RootCAs: x509.NewCertPool()}, func(r *rig, _ *tlsDials) {
			wantHandshake(t, r, "the server's certificate is not accepted")
			if _, ok := errors.AsType[x509.UnknownAuthorityError](r.acquire(r.ctx, "k").err); !ok {
				t.Error("the error does not wrap that of TLS")
			}
		})
	})
	t.Run("another host, named by M", func(t *testing.T) {
		tlsBubble(t, serverTLS(), &tls.Config{RootCAs: roots()}, func(r *rig, d *tlsDials) {
			r.srv.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
				if d.addr == "a:1" {
					return scripted.Moved("b:1")
				}
				return scripted.Honest()
			}))
			res := r.acquire(r.ctx, "k", client.Wait(5*sec))
			wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
		})
	})
	t.Run("another host", func(t *testing.T) {
		tlsBubble(t, serverTLS(), &tls.Config{RootCAs: roots(), ServerName: "b"}, func(r *rig, _ *tlsDials) {
			wantHandshake(t, r, "the server's certificate is not accepted")
		})
	})
	for version, name := range map[uint16]string{tls.VersionTLS12: "1.2", tls.VersionTLS13: "1.3"} {
		t.Run("client certificates, TLS "+name, func(t *testing.T) {
			server := serverTLS()
			server.ClientAuth, server.ClientCAs, server.MaxVersion = tls.RequireAndVerifyClientCert, roots(), version
			tlsBubble(t, server, &tls.Config{RootCAs: roots()}, func(r *rig, _ *tlsDials) {
				wantHandshake(t, r, map[string]string{
					"1.2": "the server aborted the TLS handshake", // handshake_failure says no more
					"1.3": "the server does not accept the client's certificate",
				}[name])
			})
			own := &tls.Config{RootCAs: roots(), Certificates: []tls.Certificate{certificate()}}
			tlsBubble(t, server, own, func(r *rig, _ *tlsDials) { r.must("k") })
			expired := certificateUntil(1999)
			server.ClientCAs.AddCert(expired.Leaf)
			own.Certificates[0] = expired
			tlsBubble(t, server, own, func(r *rig, _ *tlsDials) {
				wantHandshake(t, r, "the server does not accept the client's certificate")
			})
		})
	}
	t.Run("TLS against plaintext", func(t *testing.T) {
		bubble(t, func(cfg *client.Config) { cfg.TLS = &tls.Config{RootCAs: roots()} }, func(r *rig) {
			wantHandshake(t, r, "the server does not speak TLS")
		})
	})
	t.Run("plaintext against TLS", func(t *testing.T) {
		bubble(t, nil, func(r *rig) {
			r.srv.Greeting("\x15\x03\x03\x00\x02\x02\x46")
			wantHandshake(t, r, "the server requires TLS")
		})
		// A server that closes without a word could have closed for any reason.
		tlsBubble(t, serverTLS(), nil, func(r *rig, _ *tlsDials) {
			res := r.acquire(r.ctx, "k", client.Wait(2*sec))
			wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
			if !strings.Contains(res.err.Error(), "the server closed the connection") {
				t.Fatal(res.err)
			}
		})
	})
}

// With TLS, the client closes its sending side by close_notify.
func TestClient_2_7_AGrantOnItsWayIsReleasedOverTLS(t *testing.T) {
	var network stalls
	tlsBubble(t, &tls.Config{Certificates: []tls.Certificate{certificate()}}, &tls.Config{RootCAs: roots()}, func(r *rig, d *tlsDials) {
		d.wrap = func(conn net.Conn) net.Conn { return &stalledConn{conn, &network} }
		r.srv.Hold("k", sec)
		ctx, cancel := context.WithCancel(r.ctx)
		ch := r.call(ctx, "k", client.Lease(250*sec))
		r.at(900 * ms)
		network.stop(500 * ms)
		r.at(1100 * ms)
		if r.srv.Held("k") == 0 {
			t.Fatal("it was not granted")
		}
		cancel()
		wantError(t, (<-ch).err, client.ErrIndeterminate, client.ClassIndeterminate)
		r.at(2 * sec)
		if r.srv.Held("k") != 0 {
			t.Fatal("the key is locked, and has no holder")
		}
	})
}
