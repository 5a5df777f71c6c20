package conform

import (
	"crypto/tls"
	"io"
	"net"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/cmd/ticketing/certs"
	"ticketing.example/codec"
)

// testCA is a CA with server certificates for 127.0.0.1 and for another host.
type testCA struct {
	issuer                    *certs.CA
	pem                       []byte // the CA's certificate
	serverCert, otherHostCert tls.Certificate
}

func newTestCA() (a testCA, err error) {
	now := time.Now()
	issuer, err := certs.NewCA("conform authority", now, 24*time.Hour)
	if err != nil {
		return a, err
	}
	a.issuer = issuer
	if a.pem, _, err = certs.EncodePEM(&issuer.Certificate); err != nil {
		return a, err
	}
	if a.serverCert, err = issuer.Issue("conform server", []string{"127.0.0.1"}, false, now, issuer.Leaf.NotAfter); err != nil {
		return a, err
	}
	a.otherHostCert, err = issuer.Issue("another server", []string{"127.0.0.2"}, false, now, issuer.Leaf.NotAfter)
	return a, err
}

// newCA creates a CA, and returns the path of its certificate.
func (r *run) newCA() (a testCA, path string) {
	a, err := newTestCA()
	if err != nil {
		r.fail("the kit cannot make a certificate: %w", err)
	}
	return a, r.tempFile(a.pem)
}

func (a testCA) wrap(conn net.Conn) net.Conn {
	return tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{a.serverCert}})
}

// refusePlaintext treats a plaintext client as a TLS server does: it waits for a record header, and answers
// with an alert (protocol.md §8.11).
func refusePlaintext(conn net.Conn) {
	go func() {
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(defaultTimeout))
		if _, err := io.ReadFull(conn, make([]byte, 5)); err == nil { // a record header
			_, _ = conn.Write([]byte{0x15, 3, 1, 0, 2, 2, 70}) // fatal, protocol_version
		}
	}()
}

// tlsCases check that the client library under test verifies certificates, and also follows the rules for
// acquires over TLS. Waits and leases are in seconds.
var tlsCases = []Case{
	{
		Name: "everything works over TLS, a secret too",
		Rule: "protocol.md §8.7",
		Why:  "The greeting is the first line inside TLS.",
		run: func(r *run) {
			a, ca := r.newCA()
			s := r.server(a.wrap)
			r.setServerSecret(s, "correct horse")
			r.openWith(request{Addresses: []string{s.addr}, CA: ca, Secret: "correct horse"})
			for _, key := range []string{"a", "b", "c"} {
				c := r.lock(key, defaultParams)
				r.release(c).want(released)
			}
		},
	},
	{
		Name: "a server with a certificate from another CA, or for another host, gets no request",
		Rule: "protocol.md §8.7",
		Why:  "It may be the server of an attacker.",
		run: func(r *run) {
			a, ca := r.newCA()
			_, other := r.newCA()
			for trusted, certificate := range map[string]tls.Certificate{other: a.serverCert, ca: a.otherHostCert} {
				s := r.server(testCA{serverCert: certificate}.wrap)
				r.openWith(request{Addresses: []string{s.addr}, CA: trusted})
				r.acquireFor("k", acquireParams{wait: 200, lease: 30}).want(notExecuted)
				r.wantNothingSent(s)
			}
		},
	},
	{
		Name: "TLS on one side only: certainly not executed, and soon",
		Rule: "protocol.md §8.11",
		Why:  "Only other settings help.",
		run: func(r *run) {
			_, ca := r.newCA()
			r.open(r.listen(refusePlaintext))
			r.acquireFor("k", acquireParams{wait: 200, lease: 30}).want(notExecuted)
			plain := r.server()
			r.openWith(request{Addresses: []string{plain.addr}, CA: ca})
			r.acquireFor("k", acquireParams{wait: 200, lease: 30}).want(notExecuted)
			r.wantNothingSent(plain)
		},
	},
	{
		Name: "over TLS too, an acquire that may have been sent is never sent again",
		Rule: "client-rules.md §2.5",
		Why:  "Part of a record may be a whole request.",
		run: func(r *run) {
			a, ca := r.newCA()
			s := r.server(a.wrap)
			s.Otherwise(once(codec.OpAcquire, scripted.CutAfter()))
			r.openWith(request{Addresses: []string{s.addr}, CA: ca})
			r.acquire("first").want(indeterminate)
			r.acquire("second").want(granted)
			r.wantSentOnce("first", s)
		},
	},
	{
		Name: "over TLS too, a grant that comes after the call was cancelled is released",
		Rule: "client-rules.md §2.7",
		Why:  "TLS libraries drop what arrives after the client has closed its side.",
		run: func(r *run) {
			a, ca := r.newCA()
			s := r.server(delayReplies(300*time.Millisecond), a.wrap)
			r.openWith(request{Addresses: []string{s.addr}, CA: ca})
			c := r.acquireFor("k", acquireParams{wait: 200, lease: 250})
			r.until("the server grants", func() bool { return s.Held("k") != 0 })
			r.cancel(c)
			c.want(indeterminate)
			r.until("the key is released", func() bool { return s.Held("k") == 0 })
		},
	},
}
