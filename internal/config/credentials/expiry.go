package credentials

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"ticketing.example/internal/config/keyfiles"
)

// A certificate is due for renewal when less than dueWithin, and less than 1/dueFraction of its life, are left.
// The second bound keeps a short-lived certificate from being due all the time.
const (
	dueWithin   = 21 * 24 * time.Hour
	dueFraction = 4
)

// Chain is a certificate followed by its issuers, as far as they are known. All of them must be valid.
// It is empty without TLS.
type Chain []*x509.Certificate

// NewChain links the first of the presented certificates to its issuers, up to a trusted CA. A file may also have
// certificates that play no part, such as the next CA, or an older copy of an intermediate. Those are left out.
func NewChain(presented, trusted []*x509.Certificate) (chain Chain) {
	if len(presented) == 0 {
		return nil
	}
	for cert := presented[0]; cert != nil && !slices.Contains(chain, cert); cert = latestIssuer(cert, presented) {
		chain = append(chain, cert)
		if root := latestIssuer(cert, trusted); root != nil {
			return append(chain, root)
		}
	}
	return chain
}

// latestIssuer returns the candidate that has signed cert and expires last, or nil.
func latestIssuer(cert *x509.Certificate, candidates []*x509.Certificate) (latest *x509.Certificate) {
	for _, c := range candidates {
		signed := bytes.Equal(c.RawSubject, cert.RawIssuer) && cert.CheckSignatureFrom(c) == nil
		if signed && (latest == nil || c.NotAfter.After(latest.NotAfter)) {
			latest = c
		}
	}
	return latest
}

// ChainOf returns the chain that a handshake with pair presents. Above the direct issuer, it leaves out a CA that had
// expired before the certificate began, such as an old cross-signed root: no client can ever have relied on that.
func ChainOf(pair *tls.Certificate) Chain {
	chain := NewChain(parseAll(pair.Certificate), nil)
	for i := 2; i < len(chain); i++ {
		if chain[i].NotAfter.Before(chain[0].NotBefore) {
			return chain[:i]
		}
	}
	return chain
}

// ReadCertificates returns the certificates in a PEM file, or none if it cannot be read.
func ReadCertificates(path string) []*x509.Certificate {
	data, _ := ReadPEM(path) // the code that loads the file for handshakes reports the error
	return keyfiles.Certificates(data)
}

func parseAll(blocks [][]byte) (all []*x509.Certificate) {
	for _, der := range blocks {
		if cert, err := x509.ParseCertificate(der); err == nil {
			all = append(all, cert)
		}
	}
	return all
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// Expires returns the earliest expiry in the chain, or zero if it is empty.
func (c Chain) Expires() time.Time {
	if len(c) == 0 {
		return time.Time{}
	}
	return slices.MinFunc(c, byExpiry).NotAfter
}

// due returns the certificates that are due for renewal, or have expired.
func (c Chain) due(now time.Time) Chain {
	return slices.DeleteFunc(slices.Clone(c), func(cert *x509.Certificate) bool {
		return cert.NotAfter.Sub(now) >= min(dueWithin, cert.NotAfter.Sub(cert.NotBefore)/dueFraction)
	})
}

// IsDue reports whether any certificate of the chain is due for renewal, or has expired.
func (c Chain) IsDue(now time.Time) bool { return len(c.due(now)) > 0 }

// Role says what a node uses a certificate for.
type Role struct {
	name   string
	effect string // what fails once the certificate has expired
}

// The roles of a node's two certificates.
var (
	ServerRole = Role{"server", "clients cannot connect"}
	PeerRole   = Role{"peer", "members cannot connect to each other"}
)

// Warning describes the first expiry that is due, and its cure. It returns "" if none is due.
func (c Chain) Warning(role Role, now time.Time) string {
	due := c.due(now)
	if len(due) == 0 {
		return ""
	}
	first := slices.MinFunc(due, byExpiry)
	subject := "the " + role.name + " certificate"
	cure := "renew it, as with `ticketing cluster prepare --renew` and `cluster apply`; see docs/operating/certificates.md"
	if first != c[0] {
		subject, cure = "a CA of "+subject, "renew the chain, or replace that CA; see docs/operating/change-ca.md"
		role.effect += " if they rely on that CA"
	}
	at := first.NotAfter.UTC().Format(time.RFC3339)
	if now.After(first.NotAfter) {
		return fmt.Sprintf("%s expired at %s, so %s: %s", subject, at, role.effect, cure)
	}
	return fmt.Sprintf("%s expires at %s, and then %s: %s", subject, at, role.effect, cure)
}
