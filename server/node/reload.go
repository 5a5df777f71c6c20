package node

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

// reloadPollInterval is how often a reload checks whether a part that is still running hangs, or has finished.
const reloadPollInterval = 100 * time.Millisecond

// reloadPart loads files that are replaced together. If they fail to load or hang, the server keeps their previous
// values, and still replaces those of the other parts. A part that has hung takes effect when its file responds.
type reloadPart struct {
	*inflight.Call[error]
	reads func(path string) bool // reports whether the part may be waiting for that file
}

func (n *node) reloadParts() (parts []reloadPart) {
	add := func(load func() error, reads func(string) bool, failure string) {
		parts = append(parts, reloadPart{reads: reads, Call: inflight.NewCall(nil, func() error {
			defer n.certificates.checkSoon()
			err := load()
			if err != nil {
				n.log.Error(failure, "error", err)
			}
			return err
		})})
	}
	if n.Secrets.File.Given || n.Access != nil {
		add(n.reloadSecrets, func(path string) bool { return !n.isCertificateFile(path) }, "reload failed: keeping the previous secrets")
	}
	if n.TLS.Cert.Given {
		add(n.reloadTLS, n.isServerTLSFile, "reload failed: keeping the previous certificates")
	}
	if n.Cluster != nil {
		add(n.checkPeerCertificate, n.isPeerTLSFile, "reload failed: new connections to other members, or the next start, may fail")
	}
	return parts
}

func (p reloadPart) isRunning() bool {
	_, age := p.Last()
	return age > 0
}

// hungReads describes the reads that the part hangs on.
func (p reloadPart) hungReads() []string {
	if _, age := p.Last(); age < inflight.HungAfter {
		return nil
	}
	return hungReads(p.reads)
}

// problem returns why the part's files are not loaded, or "" if they are.
func (p reloadPart) problem() string {
	hung := p.hungReads()
	err, age := p.Last()
	switch {
	case len(hung) > 0:
		return strings.Join(hung, "; ") + "; the reload continues when the file responds"
	case age > 0:
		return "the reload has not finished yet"
	case err != nil:
		return err.Error()
	}
	return ""
}

// load runs the part, and waits until it has finished or hangs.
func (p reloadPart) load() {
	done := p.Start()
	for len(p.hungReads()) == 0 {
		select {
		case <-done:
			return
		case <-time.After(reloadPollInterval):
		}
	}
}

// reloadResult is shared by all requests that arrive until every part has finished.
type reloadResult struct {
	done chan struct{}
	err  error // valid once done is closed
}

// serveReloads reloads for SIGHUP and for the admin endpoint, until ctx is done. A part that hangs holds up only the
// result for requests, and not the next reload.
func (n *node) serveReloads(ctx context.Context) {
	parts := n.reloadParts()
	result := &reloadResult{done: make(chan struct{})}
	var recheck <-chan time.Time // nil unless a part is running
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.hangups:
			n.reload(parts)
		case n.reloads <- result:
			n.reload(parts)
		case <-recheck:
		}
		if slices.ContainsFunc(parts, reloadPart.isRunning) {
			_ = n.reportReload(parts) // not the result yet
			recheck = time.After(reloadPollInterval)
			continue
		}
		result.err = n.reportReload(parts)
		close(result.done)
		result, recheck = &reloadResult{done: make(chan struct{})}, nil
	}
}

// reload reloads secrets and certificates. It returns when each part has finished or hangs.
func (n *node) reload(parts []reloadPart) {
	n.systemd.reloading()
	defer n.systemd.ready()
	if !n.Secrets.File.Given && !n.TLS.Cert.Given && n.Access == nil {
		n.log.Info("reload: neither AUTH_SECRET_FILE nor TLS_CERT_FILE is set")
	}
	for _, part := range parts {
		part.load()
	}
	_ = n.reportReload(parts) // so that the status is current when systemd hears of the end
}

// reportReload returns the problems of all parts, which stay visible in lastReloadError until a reload succeeds.
func (n *node) reportReload(parts []reloadPart) error {
	var problems []string
	for _, part := range parts {
		if problem := part.problem(); problem != "" {
			problems = append(problems, problem)
		}
	}
	why := strings.Join(problems, "; ")
	n.reloadError.Store(why)
	if n.member != nil {
		n.member.ReportReload(why)
	}
	if why != "" {
		return errors.New(why)
	}
	return nil
}

// lastReloadError returns why the last reload failed, or "" if it succeeded.
func (n *node) lastReloadError() string {
	why, _ := n.reloadError.Load().(string)
	return why
}

// requestReload reloads on the goroutine of serveReloads, and waits for the result, even if a file hangs.
func (n *node) requestReload(ctx context.Context) error {
	var result *reloadResult
	select {
	case result = <-n.reloads:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-result.done:
		return result.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkPeerCertificate validates the cluster's TLS files. A reload does not load them, but a bad renewal would
// otherwise go unnoticed until the next handshake or start.
func (n *node) checkPeerCertificate() error {
	file := func(path string) setting.Text { return setting.Text{Given: path != "", Value: path} }
	files := credentials.NodeTLS{
		Cert: file(n.Cluster.CertFile), Key: file(n.Cluster.KeyFile), CA: file(n.Cluster.CAFile),
		Names: n.PeerNames, PeerAddrs: n.Cluster.PeerAddrs(),
	}
	return files.Check()
}
