package servertest

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/certs"
)

// CA is a test's CA. It issues certificates and writes them to files.
type CA struct {
	File string // path of the CA certificate
	Pool *x509.CertPool

	t      testing.TB
	dir    string
	issuer *certs.CA
}

// Certificate is a key pair with the paths of its PEM files.
type Certificate struct {
	tls.Certificate
	CertFile, KeyFile string
}

// NewCA creates a CA whose files are removed when the test finishes. Its name lets it sign for members.
func NewCA(t testing.TB) *CA {
	t.Helper()
	a := &CA{t: t, dir: t.TempDir(), Pool: x509.NewCertPool()}
	var err error
	if a.issuer, err = certs.NewCA("Ticketing nodes authority", time.Now(), time.Hour); err != nil {
		t.Fatal(err)
	}
	a.Pool.AddCert(a.issuer.Leaf)
	a.File = a.write("authority", a.issuer.Certificate).CertFile
	return a
}

// Issue creates a client and server certificate that is valid for 127.0.0.1 and [Host].
func (a *CA) Issue(name string) *Certificate {
	a.t.Helper()
	return a.IssueFor(name, a.issuer.Leaf.NotBefore, time.Now().Add(time.Hour), Host)
}

// IssueFor is Issue for a given period, and for 127.0.0.1 and ip. It overwrites the files of the same name, as a
// renewal does.
func (a *CA) IssueFor(name string, from, until time.Time, ip string) *Certificate {
	a.t.Helper()
	return a.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1), net.ParseIP(ip)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// Sign issues a certificate from any template.
func (a *CA) Sign(template *x509.Certificate) *Certificate {
	a.t.Helper()
	c, err := a.issuer.Sign(template)
	if err != nil {
		a.t.Fatal(err)
	}
	return a.write(template.Subject.CommonName, c)
}

func (a *CA) write(name string, c tls.Certificate) *Certificate {
	a.t.Helper()
	cert, key, err := certs.EncodePEM(&c)
	if err != nil {
		a.t.Fatal(err)
	}
	made := &Certificate{c, filepath.Join(a.dir, name+".pem"), filepath.Join(a.dir, name+".key")}
	for path, data := range map[string][]byte{made.CertFile: cert, made.KeyFile: key} {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			a.t.Fatal(err)
		}
	}
	return made
}
