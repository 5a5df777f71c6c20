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

	"ticketing.example/internal/certs"
)

// Authority vouches for the certificates of a test, and writes them to files.
type Authority struct {
	File string // its own certificate
	Pool *x509.CertPool

	t    testing.TB
	dir  string
	made *certs.Authority
}

// Certificate is one with the files that it is in.
type Certificate struct {
	tls.Certificate
	CertFile, KeyFile string
}

// NewAuthority makes an authority whose files are removed when the test is over.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	a := &Authority{t: t, dir: t.TempDir(), Pool: x509.NewCertPool()}
	var err error
	if a.made, err = certs.NewAuthority("authority", time.Now(), time.Hour); err != nil {
		t.Fatal(err)
	}
	a.Pool.AddCert(a.made.Leaf)
	a.File = a.write("authority", a.made.Certificate).CertFile
	return a
}

// Issue makes a certificate for either side of a connection to 127.0.0.1 or [Host].
func (a *Authority) Issue(name string) *Certificate {
	a.t.Helper()
	return a.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1), net.ParseIP(Host)},
		NotBefore:   a.made.Leaf.NotBefore, // rustls refuses the zero time
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// Sign makes any certificate.
func (a *Authority) Sign(template *x509.Certificate) *Certificate {
	a.t.Helper()
	c, err := a.made.Sign(template)
	if err != nil {
		a.t.Fatal(err)
	}
	return a.write(template.Subject.CommonName, c)
}

func (a *Authority) write(name string, c tls.Certificate) *Certificate {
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
