package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"time"

	"ticketing.example/internal/config/keyfiles"
)

// CA is a private CA: its certificate and key.
type CA struct{ tls.Certificate }

// clockSkew backdates new certificates, so that a machine whose clock is behind accepts them.
const clockSkew = time.Hour

// NewCA creates a self-signed CA.
func NewCA(name string, now time.Time, validity time.Duration) (*CA, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(validity),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	own, err := (&CA{}).Sign(template)
	return &CA{own}, err
}

func loadCA(crt, key string) (*CA, error) {
	certFile, err := os.ReadFile(crt)
	if err != nil {
		return nil, err
	}
	keyFile, err := os.ReadFile(key)
	if err != nil {
		return nil, err
	}
	pair, err := keyfiles.Pair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", crt, key, err)
	}
	if _, ok := pair.PrivateKey.(*ecdsa.PrivateKey); !ok || !pair.Leaf.IsCA {
		return nil, fmt.Errorf("%s: not a CA that this command generated", crt)
	}
	return &CA{pair}, nil
}

// Issue creates a server certificate for hosts, or a client certificate if there are none. With alsoClient, a
// server certificate is valid for client authentication too.
func (a *CA) Issue(name string, hosts []string, alsoClient bool, now, until time.Time) (tls.Certificate, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: now.Add(-clockSkew), NotAfter: until,
		KeyUsage: x509.KeyUsageDigitalSignature,
	}
	if len(hosts) > 0 {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	if len(hosts) == 0 || alsoClient {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return a.Sign(template)
}

// Sign generates a key and signs a certificate for it. On a zero CA, the certificate is self-signed.
func (a *CA) Sign(template *x509.Certificate) (c tls.Certificate, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return c, err
	}
	if template.SerialNumber == nil {
		if template.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
			return c, err
		}
	}
	issuer, signer := a.Leaf, a.PrivateKey
	if signer == nil {
		issuer, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer, &key.PublicKey, signer)
	if err != nil {
		return c, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

// EncodePEM encodes a certificate and its private key.
func EncodePEM(c *tls.Certificate) (cert, key []byte, err error) {
	private, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), nil
}
