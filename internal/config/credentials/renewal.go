package credentials

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"

	"ticketing.example/internal/config/keyfiles"
)

// A renewal is read without an operator's request, so the files may be in any state. They are checked more
// strictly than at startup or in a reload.

// Renewal reads certificate and key again, and returns them if they can replace the served chain. It returns
// nil without an error if they expire together with that, as they do before any renewal.
func (s *ServerTLS) Renewal(served Chain, now time.Time) (*tls.Certificate, error) {
	pair, err := loadRenewal(pemFile{serverCert, s.Cert.Value}, pemFile{serverKey, s.Key.Value})
	if err != nil {
		return nil, err
	}
	next := ChainOf(pair)
	if next.Expires().Equal(served.Expires()) {
		return nil, nil
	}
	if err := next.checkValid(now); err != nil {
		return nil, err
	}
	if next.Expires().Before(served.Expires()) {
		return nil, fmt.Errorf("the new certificate expires earlier, at %s, so it waits for a reload, or for a successor that expires later",
			next.Expires().UTC().Format(time.RFC3339))
	}
	// A certificate that some clients would refuse may have been put in place early. Take it only once the served
	// certificate itself has expired. An expired CA is not enough, because clients may trust a renewed copy of it.
	if change := next.riskyChange(served, now); change != "" && !now.After(served[0].NotAfter) {
		return nil, fmt.Errorf("the new certificate has %s, so it waits for a reload, or until the old one has expired", change)
	}
	if next.hasNewIntermediate(served) && served.Expires().Sub(now) > newIntermediateLead {
		return nil, errors.New("the new certificate has a new intermediate CA, so it waits for the old chain's last hour: " +
			"reload once all clients trust that CA or its root")
	}
	return pair, nil
}

// newIntermediateLead is how long before the served chain expires a certificate from a new intermediate replaces it.
// So clients that trust the root meet no expired certificate, even if their clocks are ahead.
const newIntermediateLead = time.Hour

// hasNewIntermediate reports whether c has replaced the issuer of old, and has a CA that was created after old was
// issued. Clients of a private CA often trust only the intermediate, and cannot have got that one together with old.
// Let's Encrypt creates its intermediates long before it uses them.
func (c Chain) hasNewIntermediate(old Chain) bool {
	keepsIssuer := slices.ContainsFunc(c, func(cert *x509.Certificate) bool { return hasSameIssuer(cert, old[0]) })
	return !keepsIssuer && slices.ContainsFunc(c[1:], func(ca *x509.Certificate) bool {
		return ca.NotBefore.After(old[0].NotBefore) && !old.isIssuedBy(ca)
	})
}

// isIssuedBy reports whether ca, or an earlier copy with its name and key, has signed a certificate of c.
func (c Chain) isIssuedBy(ca *x509.Certificate) bool {
	return slices.ContainsFunc(c, func(cert *x509.Certificate) bool { return latestIssuer(cert, Chain{ca}) != nil })
}

// riskyChange returns why a client that accepts old might refuse c, or "".
func (c Chain) riskyChange(old Chain, now time.Time) string {
	switch {
	case !c.leadsToRootOf(old):
		return "another issuer or chain, or no authority key ID"
	case !hasNamesOf(c[0], old[0]):
		return "fewer names"
	case !hasAlgorithmsOf(c[0], old[0]):
		return "another type of key or signature"
	case !c.withRootOf(old).suitsAServer(now):
		return "a usage or constraint that clients may refuse"
	}
	return ""
}

// FollowRenewals makes cfg, a result of Load, read certificate and key for each connection. While they are
// unusable or slow to read, it presents the last good pair, and calls warn once.
func (c *ClientTLS) FollowRenewals(cfg *tls.Config, warn func(error)) {
	if !c.Cert.Given {
		return
	}
	pair := keyfiles.NewRenewingPair(&cfg.Certificates[0], c.renewal)
	cfg.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return pair.Get(request, warn), nil
	}
}

// renewal reads certificate and key again, and returns them if they are valid now, or the same as last.
func (c *ClientTLS) renewal(last *tls.Certificate, now time.Time) (*tls.Certificate, error) {
	pair, err := loadRenewal(pemFile{clientCert, c.Cert.Value}, pemFile{clientKey, c.Key.Value})
	if err == nil && !slices.EqualFunc(pair.Certificate, last.Certificate, bytes.Equal) {
		err = ChainOf(pair).checkValid(now)
	}
	if err != nil {
		return nil, err
	}
	return pair, nil
}

// loadRenewal is loadPair, but refuses a damaged chain.
func loadRenewal(cert, key pemFile) (*tls.Certificate, error) {
	read := readPair(cert, key)
	pair, err := read.parse()
	if err != nil {
		return nil, err
	}
	if err := keyfiles.CheckComplete(&pair, read.certData); err != nil {
		return nil, cert.invalid(err, "a PEM certificate file")
	}
	return &pair, nil
}

func (c Chain) checkValid(now time.Time) error {
	for _, cert := range c {
		if now.Before(cert.NotBefore) || now.After(cert.NotAfter) {
			return fmt.Errorf("the certificate on disk is valid only from %s to %s",
				cert.NotBefore.UTC().Format(time.RFC3339), cert.NotAfter.UTC().Format(time.RFC3339))
		}
	}
	return nil
}

// leadsToRootOf reports whether c leads to the root of old. The CAs below that may differ, also in number: Let's Encrypt
// picks an intermediate at random. A self-signed certificate is its own root, so its successor always has another.
func (c Chain) leadsToRootOf(old Chain) bool {
	top := old[len(old)-1]
	return !isSelfSigned(c[0]) && slices.ContainsFunc(c, func(cert *x509.Certificate) bool { return hasSameIssuer(cert, top) })
}

// hasSameIssuer reports whether one CA has signed both cert and other. A file seldom has its root
// CA, so key IDs stand for it. Names are not enough, because a new CA often has that of its predecessor.
func hasSameIssuer(cert, other *x509.Certificate) bool {
	switch {
	case cert.Equal(other):
		return true
	case !bytes.Equal(cert.RawIssuer, other.RawIssuer):
		return false
	case isSelfSigned(other):
		return cert.CheckSignatureFrom(other) == nil
	}
	return len(other.AuthorityKeyId) > 0 && bytes.Equal(cert.AuthorityKeyId, other.AuthorityKeyId)
}

// withRootOf appends the root of old if c lacks it, because clients also apply the root's constraints.
func (c Chain) withRootOf(old Chain) Chain {
	last, root := c[len(c)-1], old[len(old)-1]
	if isSelfSigned(last) || !isSelfSigned(root) {
		return c
	}
	return slices.Concat(c, Chain{root})
}

func isSelfSigned(cert *x509.Certificate) bool {
	return cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) == nil
}

func hasAlgorithmsOf(cert, old *x509.Certificate) bool {
	sameKeySize := len(cert.RawSubjectPublicKeyInfo) == len(old.RawSubjectPublicKeyInfo)
	return cert.PublicKeyAlgorithm == old.PublicKeyAlgorithm && sameKeySize && cert.SignatureAlgorithm == old.SignatureAlgorithm
}

// suitsAServer verifies the chain like a client that trusts its last certificate.
func (c Chain) suitsAServer(now time.Time) bool {
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: now}
	options.Roots.AddCert(c[len(c)-1])
	for _, cert := range c[1:] {
		options.Intermediates.AddCert(cert)
	}
	_, err := c[0].Verify(options)
	maySign := c[0].KeyUsage == 0 || c[0].KeyUsage&x509.KeyUsageDigitalSignature != 0 // Verify ignores this
	return err == nil && maySign
}

// hostInSubject returns the common name if clients in other languages take it for a host name, or else "".
func hostInSubject(cert *x509.Certificate) string {
	if len(cert.DNSNames) > 0 {
		return ""
	}
	return cert.Subject.CommonName
}

func hasNamesOf(cert, old *x509.Certificate) bool {
	lacksName := func(name string) bool { return cert.VerifyHostname(name) != nil }
	if host := hostInSubject(old); host != "" && host != hostInSubject(cert) && lacksName(host) {
		return false
	}
	lacksIP := func(ip net.IP) bool { return lacksName(ip.String()) }
	lacksURI := func(uri *url.URL) bool {
		return !slices.ContainsFunc(cert.URIs, func(own *url.URL) bool { return own.String() == uri.String() })
	}
	return !slices.ContainsFunc(old.DNSNames, lacksName) && !slices.ContainsFunc(old.IPAddresses, lacksIP) && !slices.ContainsFunc(old.URIs, lacksURI)
}
