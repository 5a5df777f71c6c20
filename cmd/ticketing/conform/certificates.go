package conform

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"

	"ticketing.example/cmd/ticketing/certs"
)

// certificateCases test a client certificate whose files change while the client runs.
var certificateCases = []Case{
	{
		Name: "the certificate and its key are read again for each connection, and the CA file is not",
		Rule: "client-rules.md §4.4",
		Why:  "A holder would lose its lock at the first reconnect after the old certificate has expired.",
		run: func(r *run) {
			m := r.newMutualTLS()
			m.open()
			m.reconnectsAs("second", func() { m.renew("second") })
			other, _ := r.newCA()
			m.reconnectsAs("third", func() {
				r.write(m.caFile, string(other.pem))
				m.renew("third")
			})
		},
	},
	{
		Name: "the last good certificate is used while the files are unusable",
		Rule: "client-rules.md §4.4",
		Why:  "Two files are not replaced in one step, and a new certificate may come before the server trusts its CA.",
		run: func(r *run) {
			m := r.newMutualTLS()
			hasFallback := m.open().CertificateFallback
			m.reconnectsAs("second", func() { m.renew("second") })
			cert, key := m.issue("third", -time.Hour)
			m.staysWith("second", func() { r.write(m.certFile, cert) }) // with the old key
			m.staysWith("second", func() { m.install(cert[:len(cert)/2], key) })
			m.staysWith("second", func() { m.install(cert, "") })
			m.staysWith("second", func() { m.install("", "") })
			m.staysWith("second", func() { r.check(os.Remove(m.keyFile)) })
			m.reconnectsAs("third", func() { m.renew("third") })
			if hasFallback {
				m.checkFallback("third")
			}
		},
	},
}

// checkFallback tests intact files whose certificate is not valid now, or is refused.
func (m *mutualTLS) checkFallback(current string) {
	r := m.r
	m.staysWith(current, func() { m.install(m.issue("not yet valid", time.Hour)) })
	m.staysWith(current, func() { m.install(m.issue("expired", -3*time.Hour)) })
	m.reconnectsAs(current, func() { m.renew("refused") })
	m.reconnectsAs(current, func() { // the server's alert, decode_error, does not blame the certificate
		cert, key := m.issue("damaged chain", -time.Hour)
		m.install(cert+"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n", key)
	})

	// The certificate "early" is installed before all nodes trust it.
	m.reconnectsAs(current, func() { m.renew("early") }) // the server does not trust it yet
	m.reconnectsAs("early", func() {})                   // now it does
	m.reconnectsAs(current, func() {})                   // a failover to a node that does not
	m.reconnectsAs("early", func() {})                   // and back

	// A second address that fails every handshake must not take all the turns of the accepted certificate.
	m.open(r.server(testCA{serverCert: m.ca.otherHostCert}.wrap).addr)
	m.reconnectsAs("early", func() { m.renew("refused") })
	m.reconnectsAs("last", func() { m.renew("last") })
}

// mutualTLS is a server that accepts one client certificate, known by its name, and the files of its client.
type mutualTLS struct {
	r                         *run
	ca                        testCA
	server                    *server
	caFile, certFile, keyFile string

	accepts  atomic.Pointer[string]
	refusals atomic.Int64
}

func (r *run) newMutualTLS() *mutualTLS {
	m := &mutualTLS{r: r, certFile: r.tempFile(nil), keyFile: r.tempFile(nil)}
	m.ca, m.caFile = r.newCA()
	m.accepts.Store(new("first"))
	m.renew("first")
	cfg := &tls.Config{Certificates: []tls.Certificate{m.ca.serverCert}, ClientAuth: tls.RequestClientCert, VerifyConnection: m.verify}
	m.server = r.server(func(conn net.Conn) net.Conn { return tls.Server(conn, cfg) })
	return m
}

func (m *mutualTLS) verify(state tls.ConnectionState) error {
	if chain := state.PeerCertificates; len(chain) > 0 && chain[0].Subject.CommonName == *m.accepts.Load() {
		return nil
	}
	m.refusals.Add(1)
	return errors.New("wrong client certificate")
}

// open skips the case unless the driver supports client certificates.
func (m *mutualTLS) open(otherAddresses ...string) report {
	q := request{Do: "open", Addresses: append([]string{m.server.addr}, otherAddresses...), CA: m.caFile, Cert: m.certFile, CertKey: m.keyFile}
	rep := m.r.dispatch(q, "open with a client certificate").wantWithin(openTimeout, done)
	m.r.skipUnless(rep.Certificates, "client certificates")
	return rep
}

// issue returns a certificate that is valid for two hours, beginning at now plus offset, and its key, in PEM.
func (m *mutualTLS) issue(name string, offset time.Duration) (cert, key string) {
	from := time.Now().Add(offset)
	pair, err := m.ca.issuer.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: from.Add(2 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	m.r.check(err)
	certPEM, keyPEM, err := certs.EncodePEM(&pair)
	m.r.check(err)
	return string(certPEM), string(keyPEM)
}

func (m *mutualTLS) install(cert, key string) {
	m.r.write(m.certFile, cert)
	m.r.write(m.keyFile, key)
}

func (m *mutualTLS) renew(name string) { m.install(m.issue(name, -time.Hour)) }

// reconnectsAs takes a lock, makes the change, and has the server accept only the named certificate. It then cuts
// all connections, so the client must present that certificate to release the lock.
func (m *mutualTLS) reconnectsAs(name string, change func()) {
	m.r.releaseAfterReconnect(m.server, func() {
		change()
		m.accepts.Store(&name)
	})
}

// staysWith is reconnectsAs for a change after which the client must not even try another certificate.
func (m *mutualTLS) staysWith(name string, change func()) {
	before := m.refusals.Load()
	m.reconnectsAs(name, change)
	if m.refusals.Load() > before {
		m.r.fail("the client has not offered its last good certificate, %q", name)
	}
}
