package node

import (
	"context"
	"crypto/tls"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/cluster"
	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/config/credentials"
)

const (
	certificateCheckInterval = 5 * time.Second
	certificateLogInterval   = 24 * time.Hour

	// maxCertificateWarning bounds a warning, which may quote a file, and which members send to each other.
	maxCertificateWarning = 1000
)

// certificates is what a node knows of the certificates that it presents. Tools such as cert-manager renew the
// files without a signal. So once the server certificate is due, the node looks for its successor, and warns
// while there is none. The peer certificate needs only warnings, because each handshake reads it.
type certificates struct {
	peer     *credentials.PeerTLS // nil without TLS between members
	reloaded chan struct{}        // asks watchCertificates for a check
	warnings atomic.Value         // []string: the result of the last check

	mu     sync.Mutex // orders changes of served; never held while files are read
	served atomic.Pointer[tls.Config]
}

func (c *certificates) init(cfg *Config) {
	c.reloaded = make(chan struct{}, 1)
	c.served.Store(cfg.Server.TLS)
}

// shareWith loads the peer certificate, and gives it to the cluster member.
func (c *certificates) shareWith(member *cluster.Config, names credentials.PeerNames) (err error) {
	if member.CertFile != "" {
		c.peer, err = credentials.LoadPeerTLS(member.CertFile, member.KeyFile, member.CAFile, names...)
	}
	member.PeerTLS = c.peer
	return err
}

func (c *certificates) lastWarnings() []string {
	warnings, _ := c.warnings.Load().([]string)
	return warnings
}

// certificateWarnings returns the warnings of the last check, and those of files that hang now. It never blocks.
func (n *node) certificateWarnings() []string {
	var hung []string
	add := func(role string, isFile func(path string) bool) {
		for _, read := range hungReads(isFile) {
			hung = append(hung, read+", so the node cannot take a renewed "+role+" certificate: check that file system")
		}
	}
	add("peer", n.isPeerTLSFile)
	add("server", n.isServerTLSFile)
	return slices.Concat(hung, n.certificates.lastWarnings())
}

func (c *Config) isCertificateFile(path string) bool {
	return c.isServerTLSFile(path) || c.isPeerTLSFile(path)
}

func (c *Config) isServerTLSFile(path string) bool {
	return path == c.TLS.Cert.Value || path == c.TLS.Key.Value || path == c.TLS.ClientCA.Value
}

func (c *Config) isPeerTLSFile(path string) bool {
	if c.Cluster == nil {
		return false
	}
	return path == c.Cluster.CertFile || path == c.Cluster.KeyFile || path == c.Cluster.CAFile
}

func (c *certificates) checkSoon() {
	select {
	case c.reloaded <- struct{}{}:
	default:
	}
}

func chainOf(served *tls.Config) credentials.Chain {
	if served == nil {
		return nil
	}
	return credentials.ChainOf(&served.Certificates[0])
}

// watchCertificates renews and warns until ctx is done. It logs a warning when it is new, and then daily.
func (n *node) watchCertificates(ctx context.Context) {
	var logged time.Time
	renewal := inflight.NewCall(nil, func() error { return n.maybeRenew(time.Now()) })
	for {
		now := time.Now()
		peerFiles, due := n.checkCertificates(now, renewal.Get())
		warnings := slices.Concat(peerFiles, due)
		if !slices.Equal(warnings, n.certificates.lastWarnings()) || now.Sub(logged) >= certificateLogInterval {
			logged = now
			n.certificates.warnings.Store(warnings)
			for _, warning := range peerFiles {
				n.log.Warn("the peer certificate on disk is not accepted", "problem", warning)
			}
			for _, warning := range due {
				n.log.Warn("a certificate is due for renewal", "problem", warning)
			}
		}
		delay := certificateCheckInterval
		if chain := chainOf(n.certificates.served.Load()); len(chain) > 0 && chain[0].NotAfter.After(now) {
			delay = min(delay, chain[0].NotAfter.Sub(now)) // a successor may be waiting for the expiry
		}
		select {
		case <-ctx.Done():
			return
		case <-n.certificates.reloaded:
		case <-time.After(delay):
		}
	}
}

// checkCertificates returns the warnings of the peer certificate's files, and those of certificates that are due.
// renewalErr is the last result of maybeRenew.
func (n *node) checkCertificates(now time.Time, renewalErr error) (peerFiles, due []string) {
	if n.certificates.peer != nil {
		files, expiry := n.certificates.peer.Check(now)
		peerFiles, due = appendWarning(nil, files), appendWarning(nil, expiry)
	}
	warning := chainOf(n.certificates.served.Load()).Warning(credentials.ServerRole, now)
	if warning != "" && renewalErr != nil {
		warning += "; its files were not loaded: " + renewalErr.Error()
	}
	return peerFiles, appendWarning(due, warning)
}

func appendWarning(warnings []string, warning string) []string {
	if warning == "" {
		return warnings
	}
	return append(warnings, strings.ToValidUTF8(warning[:min(len(warning), maxCertificateWarning)], ""))
}

// maybeRenew replaces a server certificate that is due, and its key. It reads no other file, because an operator
// may be editing those.
func (n *node) maybeRenew(now time.Time) error {
	served := n.certificates.served.Load()
	chain := chainOf(served)
	if !chain.IsDue(now) {
		return nil
	}
	pair, err := n.TLS.Renewal(chain, now)
	if pair == nil {
		return err
	}
	renewed := served.Clone()
	renewed.Certificates = []tls.Certificate{*pair}
	n.certificates.mu.Lock()
	defer n.certificates.mu.Unlock()
	if n.certificates.served.Load() != served { // a reload came between, perhaps with other CAs for clients
		return nil
	}
	return n.serveTLSLocked("renewed certificate loaded", renewed)
}

func (n *node) reloadTLS() error {
	loaded, err := n.TLS.Load()
	if err != nil {
		return err
	}
	n.certificates.mu.Lock()
	defer n.certificates.mu.Unlock()
	return n.serveTLSLocked("reload: certificates reloaded", loaded)
}

// serveTLSLocked makes all client ports use cfg for new connections, and logs what has happened.
func (n *node) serveTLSLocked(what string, cfg *tls.Config) error {
	if err := n.server.SetTLS(cfg); err != nil {
		return err
	}
	if n.gateway != nil {
		n.gateway.SetTLS(cfg)
	}
	n.certificates.served.Store(cfg)
	n.logCertificate(what, cfg)
	return nil
}

// logCertificate logs the served certificate, and warns if it has expired or is not valid yet.
func (n *node) logCertificate(what string, cfg *tls.Config) {
	leaf := cfg.Certificates[0].Leaf
	now := time.Now()
	switch {
	case now.After(leaf.NotAfter):
		n.log.Warn("the certificate of TLS_CERT_FILE has expired: clients refuse it", "not_after", leaf.NotAfter)
	case now.Before(leaf.NotBefore):
		n.log.Warn("the certificate of TLS_CERT_FILE is not valid yet: clients refuse it", "not_before", leaf.NotBefore)
	}
	n.log.Info(what, "certificate", leaf.Subject.String(), "not_after", leaf.NotAfter,
		"client_certificates", cfg.ClientAuth == tls.RequireAndVerifyClientCert)
}
