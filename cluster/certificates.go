package cluster

import (
	"crypto/tls"
	"errors"
	"slices"
	"strings"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/credentials"
)

// Members tell each other in their hellos what is wrong with their certificates. A member whose peer certificate has
// expired, or is from another CA, can no longer do that, so the others take the cause from the failed handshake.

// loadCertificates reads CLUSTER_TLS_*, unless there is no TLS or the caller of Open has done so.
func (n *Node) loadCertificates() (err error) {
	c := &n.cfg
	if c.CertFile == "" {
		return nil
	}
	if c.PeerTLS == nil {
		if c.PeerTLS, err = credentials.LoadPeerTLS(c.CertFile, c.KeyFile, c.CAFile); err != nil {
			return err
		}
	}
	n.peerCAs = c.PeerTLS.CAs()
	return nil
}

// clientTLS returns the TLS settings for connections to other nodes; nil without certificates.
func (c *Config) clientTLS() *tls.Config {
	if c.PeerTLS == nil {
		return nil
	}
	return c.PeerTLS.Config()
}

// certificateExpires returns when other nodes stop accepting the certificate that this one presents, or zero without
// TLS. Like each handshake, it rereads the certificate, but not the CAs.
func (n *Node) certificateExpires() time.Time {
	if n.cfg.PeerTLS == nil {
		return time.Time{}
	}
	return credentials.NewChain(n.cfg.PeerTLS.InUse(time.Now()), n.peerCAs).Expires()
}

func (c *Config) certificateWarnings() []string {
	if c.CertificateWarnings == nil {
		return nil
	}
	return c.CertificateWarnings()
}

// noteCertificates records what follows from a hello to a member.
func (n *Node) noteCertificates(name string, result *helloResult) {
	if n.cfg.PeerTLS != nil {
		n.cfg.PeerTLS.NoteFailure(result.err)
	}
	warnings := result.answer.CertificateWarnings
	refused, isRefused := errors.AsType[*tls.CertificateVerificationError](result.err)
	if isRefused {
		warnings = n.refusalWarnings(refused)
	}
	if len(warnings) == 0 {
		n.dueCertificates.Delete(name)
		return
	}
	last, _ := n.dueCertificates.Swap(name, warnings)
	if known, _ := last.([]string); isRefused && !slices.Equal(known, warnings) {
		n.log.Warn("a member's certificate is refused", "node", name, "problem", strings.Join(warnings, "; "))
	}
}

// refusalWarnings describes a member's certificate that this node has refused.
func (n *Node) refusalWarnings(refused *tls.CertificateVerificationError) (warnings []string) {
	if credentials.IsUnknownCA(refused) {
		warnings = append(warnings, credentials.UnknownCAWarning(n.cfg.Node))
	}
	chain := credentials.NewChain(refused.UnverifiedCertificates, n.peerCAs)
	if due := chain.Warning(credentials.PeerRole, time.Now()); due != "" {
		warnings = append(warnings, due)
	}
	return warnings
}

// describeCertificates adds the warnings of all members to s. Certificates that were issued together share a line.
func (n *Node) describeCertificates(s *replica.Status) {
	s.CertificateExpires = n.certificateExpires()
	nodes := map[string][]string{} // by warning
	add := func(name, warnings any) bool {
		for _, warning := range warnings.([]string) {
			nodes[warning] = append(nodes[warning], name.(string))
		}
		return true
	}
	add(n.cfg.Node, n.cfg.certificateWarnings())
	n.dueCertificates.Range(add)
	for warning, names := range nodes {
		slices.Sort(names)
		s.CertificateWarnings = append(s.CertificateWarnings, strings.Join(names, ", ")+": "+warning)
	}
	slices.Sort(s.CertificateWarnings)
}
