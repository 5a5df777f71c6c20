package client

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
)

// certificates lets a client survive a renewed certificate that servers do not accept yet. It stands between a
// handshake and the program's GetClientCertificate. Once a server has refused the program's certificate,
// connections present the last accepted one instead, until that is refused too or the program has a new one.
// Alternating would not do: the leader could get the refused certificate each time, and a follower the other.
type certificates struct {
	mu       sync.Mutex
	refused  *tls.Certificate    // the last one that a server refused, or nil
	accepted [2]*tls.Certificate // the last two, newest first: a follower may accept what the leader refuses
}

func sameCertificate(a, b *tls.Certificate) bool {
	return a != nil && b != nil && slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal)
}

// configure returns the TLS settings for one connection, and a function to call with the result of its login.
func (c *certificates) configure(given *tls.Config) (cfg *tls.Config, report func(error)) {
	if given == nil || given.GetClientCertificate == nil {
		return given, func(error) {}
	}
	var presented *tls.Certificate
	cfg = given.Clone()
	cfg.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		current, err := given.GetClientCertificate(request)
		if err != nil {
			return nil, err
		}
		presented = c.pick(current)
		return presented, nil
	}
	return cfg, func(err error) { c.handleResult(presented, err) }
}

func (c *certificates) pick(current *tls.Certificate) *tls.Certificate {
	c.mu.Lock()
	defer c.mu.Unlock()
	if sameCertificate(current, c.refused) {
		for _, earlier := range c.accepted {
			if earlier != nil && !sameCertificate(earlier, current) {
				return earlier
			}
		}
	}
	return current
}

func (c *certificates) handleResult(presented *tls.Certificate, err error) {
	if presented == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch kept := new(*presented); { // a copy, because the program may reuse its variable
	case isAlert(err):
		c.refused = kept
	case err == nil && !sameCertificate(kept, c.accepted[0]):
		c.accepted = [2]*tls.Certificate{kept, c.accepted[0]}
	}
}

// isAlert reports whether the server has sent a TLS alert. Not every refusal names the certificate: TLS 1.2 answers
// a missing one with handshake_failure, and a damaged chain gets decode_error.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}
