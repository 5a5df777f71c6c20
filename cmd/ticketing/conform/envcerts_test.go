package conform

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// issued is a certificate and its key, of a kind that "ticketing certs" does not make.
type issued struct {
	leaf      *x509.Certificate
	signer    crypto.Signer
	cert, key string // in PEM
}

// issue signs a template. Without a parent it is self-signed, and without a key it gets one on P-256.
func issue(t *testing.T, parent *issued, name string, template x509.Certificate, key crypto.Signer) *issued {
	var err error
	if key == nil {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		check(t, err)
	}
	template.Subject = pkix.Name{CommonName: name}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	if parent == nil {
		parent = &issued{leaf: &template, signer: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, parent.leaf, key.Public(), parent.signer)
	check(t, err)
	leaf, err := x509.ParseCertificate(der)
	check(t, err)
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	return &issued{leaf, key, pemOf("CERTIFICATE", der), pemOf("PRIVATE KEY", pkcs8)}
}

func pemOf(label string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}))
}

// ownCACases are the cases of a company's own CA: an intermediate, and other kinds of keys. file saves a text.
func ownCACases(t *testing.T, file func(string) string) map[string]envCase {
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	check(t, err)
	_, edKey, err := ed25519.GenerateKey(rand.Reader)
	check(t, err)
	authority := x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	host := x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1), net.ParseIP(servertest.Host)}}
	root := issue(t, nil, "root", authority, nil)
	middle := issue(t, root, "intermediate", authority, nil)
	server := issue(t, middle, "server", host, nil)
	own, ed := issue(t, middle, "Zoë", x509.Certificate{}, rsaKey), issue(t, root, "client", x509.Certificate{}, edKey)

	addr := servertest.Start(t, "TLS_CERT_FILE="+file(server.cert+middle.cert), "TLS_KEY_FILE="+file(server.key), "TLS_CLIENT_CA_FILE="+file(root.cert)).Client
	base := variables{envAddr: addr, envCA: file(root.cert), envCert: file(own.cert + middle.cert), envKey: file(own.key)}
	return map[string]envCase{
		"a chain with an RSA key":   {base, envLocks, ""},
		"a key in PKCS #1":          {base.with(envKey, file(pemOf("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey)))), envLocks, ""},
		"an Ed25519 key":            {base.with(envCert, file(ed.cert)).with(envKey, file(ed.key)), envLocks, ""},
		"a key of another type":     {base.with(envKey, file(ed.key)), envRefused, envKey},
		"an intermediate as the CA": {base.with(envCA, file(middle.cert)), envLocks, ""},
		"a chain in reverse":        {base.with(envCert, file(middle.cert+own.cert)), envRefused, envCert},
		"a chain without newline":   {base.with(envCert, file(strings.TrimSpace(own.cert)+middle.cert)), envLocks, envCert},
		"a chain from Windows":      {base.with(envCert, file("\ufeff"+own.cert+"\r\n\ufeff"+middle.cert)), envLocks, envCert},
	}
}
