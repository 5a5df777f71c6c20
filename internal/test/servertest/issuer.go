package servertest

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// Issuer is a root or an intermediate CA that stands in for cert-manager or Let's Encrypt. Unlike [CA], it has
// RSA keys, and writes the whole chain but the root into a certificate's file.
type Issuer struct {
	t     testing.TB
	key   *rsa.PrivateKey
	chain []*x509.Certificate // from this CA to its root
}

// NewRoot creates a self-signed CA.
func NewRoot(t testing.TB, name string, from, until time.Time) *Issuer {
	return (&Issuer{t: t}).Intermediate(name, from, until)
}

// Intermediate creates a CA below i.
func (i *Issuer) Intermediate(name string, from, until time.Time) *Issuer {
	return i.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	})
}

func (i *Issuer) sign(template *x509.Certificate) *Issuer {
	i.t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	i.check(err)
	parent, signer := template, key
	if i.key != nil {
		parent, signer = i.chain[0], i.key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	i.check(err)
	cert, err := x509.ParseCertificate(der)
	i.check(err)
	return &Issuer{i.t, key, slices.Concat([]*x509.Certificate{cert}, i.chain)}
}

func (i *Issuer) check(err error) {
	i.t.Helper()
	if err != nil {
		i.t.Fatal(err)
	}
}

// Pool returns a pool with the root.
func (i *Issuer) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(i.chain[len(i.chain)-1])
	return pool
}

// Publish issues a certificate for an IP address, and makes it dir's tls.crt and tls.key, with the root as ca.crt.
// As in a pod's volume for a Secret, the three are symbolic links that change together.
func (i *Issuer) Publish(dir, ip string, from, until time.Time) *Certificate {
	i.t.Helper()
	leaf := i.sign(&x509.Certificate{
		NotBefore: from, NotAfter: until, IPAddresses: []net.IP{net.ParseIP(ip)},
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment,
	})
	files := map[string][]byte{"tls.key": pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(leaf.key)})}
	for at, cert := range leaf.chain {
		name := "tls.crt"
		if at == len(leaf.chain)-1 {
			name = "ca.crt"
		}
		files[name] = append(files[name], pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})...)
	}
	version, err := os.MkdirTemp(dir, "..version")
	i.check(err)
	for name, data := range files {
		i.check(os.WriteFile(filepath.Join(version, name), data, 0o600))
		if err := os.Symlink(filepath.Join("..data", name), filepath.Join(dir, name)); !errors.Is(err, os.ErrExist) {
			i.check(err)
		}
	}
	i.check(os.Symlink(filepath.Base(version), filepath.Join(dir, "..next")))
	i.check(os.Rename(filepath.Join(dir, "..next"), filepath.Join(dir, "..data")))
	pair, err := tls.X509KeyPair(files["tls.crt"], files["tls.key"])
	i.check(err)
	return &Certificate{pair, filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")}
}
