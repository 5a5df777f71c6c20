package cluster

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// authority makes certificates for nodes at [servertest.Host].
type authority struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	file string
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a := &authority{t: t, file: filepath.Join(t.TempDir(), "ca.pem")}
	a.cert = &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "ca"}, IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, NotAfter: time.Now().Add(time.Hour)}
	var der []byte
	der, a.key = a.sign(a.cert, a.cert, nil)
	writePEM(t, a.file, "CERTIFICATE", der)
	var err error
	if a.cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	return a
}

func (a *authority) sign(cert, parent *x509.Certificate, by *ecdsa.PrivateKey) ([]byte, *ecdsa.PrivateKey) {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	if by == nil {
		by = key
	}
	der, err := x509.CreateCertificate(rand.Reader, cert, parent, &key.PublicKey, by)
	if err != nil {
		a.t.Fatal(err)
	}
	return der, key
}

func writePEM(t *testing.T, file, kind string, der []byte) {
	t.Helper()
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
}

// give makes a node's certificate and sets it.
func (a *authority) give(c *Config) {
	a.t.Helper()
	der, key := a.sign(&x509.Certificate{SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: c.Node},
		NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.ParseIP(servertest.Host)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}, a.cert, a.key)
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}
	dir := a.t.TempDir()
	c.CertFile, c.KeyFile, c.CAFile = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), a.file
	writePEM(a.t, c.CertFile, "CERTIFICATE", der)
	writePEM(a.t, c.KeyFile, "EC PRIVATE KEY", keyDER)
}

// Nodes with certificates agree; who has none, or another authority's, is not
// even heard.
func TestNodesKnowEachOtherByCertificates(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	r := newRig(t, 3, ca.give)
	n := r.grant("a")
	r.same()

	var foreign Config
	newAuthority(t).give(&foreign)
	pair, err := tls.LoadX509KeyPair(foreign.CertFile, foreign.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	for name, certs := range map[string][]tls.Certificate{"none": nil, "a foreign one": {pair}} {
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true, Certificates: certs}}}
		resp, err := client.Post("https://"+n.cfg.listen()+helloPath, "application/json", bytes.NewReader([]byte("{}")))
		if err == nil {
			resp.Body.Close()
			t.Errorf("with certificate %s it was answered %s", name, resp.Status)
		}
	}
	// A host that shows a foreign certificate is not taken for a node either.
	impostor := httptest.NewUnstartedServer(http.NotFoundHandler())
	impostor.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	impostor.Config.ErrorLog = log.New(io.Discard, "", 0)
	impostor.StartTLS()
	defer impostor.Close()
	for what, connect := range map[string]func() error{
		"a question": func() error { _, err := ask(t.Context(), n.links.client, impostor.URL, n.hello()); return err },
		"a wire": func() error {
			_, err := n.links.dialWire(t.Context(), 2, impostor.Listener.Addr().String())
			return err
		},
	} {
		err := connect()
		for end := time.Now().Add(servertest.Patience); os.IsTimeout(err) && time.Now().Before(end); { // the machine is busy
			err = connect()
		}
		if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
			t.Errorf("%s to a host with a foreign certificate: %v", what, err)
		}
	}
	if resp, err := http.Post("http://"+n.cfg.listen()+helloPath, "application/json", bytes.NewReader([]byte("{}"))); err == nil {
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			t.Error("it answers without TLS")
		}
	}
}

func TestCertificatesAsWindowsSavesThem(t *testing.T) {
	t.Parallel()
	for name, encode := range map[string]func([]byte) []byte{
		"byte order mark": func(text []byte) []byte { return append([]byte("\ufeff"), text...) },
		"UTF-16": func(text []byte) []byte {
			out := []byte{0xff, 0xfe}
			for _, c := range text {
				out = append(out, c, 0)
			}
			return out
		},
	} {
		t.Run(name, func(t *testing.T) {
			ca := newAuthority(t)
			r := newRig(t, 3, func(c *Config) {
				ca.give(c)
				for _, file := range []*string{&c.CertFile, &c.KeyFile, &c.CAFile} {
					text, err := os.ReadFile(*file)
					*file = filepath.Join(t.TempDir(), "saved.pem")
					if err := errors.Join(err, os.WriteFile(*file, encode(text), 0o600)); err != nil {
						t.Fatal(err)
					}
				}
			})
			if r.grant("a").cfg.certificatesExpire().IsZero() {
				t.Error("the expiry is unknown")
			}
		})
	}
}

func TestCertificateExpiry(t *testing.T) {
	var cfg Config
	if got := cfg.certificatesExpire(); !got.IsZero() {
		t.Errorf("without TLS: %v", got)
	}
	newAuthority(t).give(&cfg)
	pair, err := tls.LoadX509KeyPair(cfg.CertFile, cfg.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	if got := cfg.certificatesExpire(); got.Before(time.Now()) || got.After(pair.Leaf.NotAfter) {
		t.Errorf("%v, but the certificate expires at %v", got, pair.Leaf.NotAfter)
	}
}
