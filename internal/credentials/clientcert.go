package credentials

import (
	"crypto/tls"
	"fmt"
	"sync"
	"time"
)

// readWait is how long a handshake waits for the files. A slower read serves a later connection.
const readWait = 250 * time.Millisecond

// renewingPair is a client's certificate and key, which each handshake reads again.
type renewingPair struct {
	load func(last *tls.Certificate, now time.Time) (*tls.Certificate, error)
	warn func(error)

	mu      sync.Mutex
	last    *tls.Certificate // the last good pair
	reading chan struct{}    // closed when load returns; nil if no read is in flight
	warned  bool             // since the last read that succeeded in time
}

// FollowRenewals makes cfg, a result of Load, read certificate and key for each connection. While they are
// unusable or slow to read, it presents the last good pair, and calls warn once.
func (c *ClientTLS) FollowRenewals(cfg *tls.Config, warn func(error)) {
	if c.Cert.Given {
		cfg.GetClientCertificate = (&renewingPair{load: c.renewal, warn: warn, last: &cfg.Certificates[0]}).get
	}
}

func (p *renewingPair) get(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	pair := p.current()
	if request.SupportsCertificate(pair) != nil { // like tls.Config.Certificates, in case the server needs none
		return new(tls.Certificate), nil
	}
	return pair, nil
}

func (p *renewingPair) current() *tls.Certificate {
	select {
	case <-p.startRead():
	case <-time.After(readWait):
		p.maybeWarn(fmt.Errorf("its files were not read within %v", readWait))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last
}

func (p *renewingPair) startRead() (done <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reading == nil {
		p.reading = make(chan struct{})
		go p.read(p.last)
	}
	return p.reading
}

func (p *renewingPair) read(last *tls.Certificate) {
	begun := time.Now()
	pair, err := p.load(last, begun)
	if err != nil {
		p.maybeWarn(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.last, p.warned = pair, p.warned && time.Since(begun) >= readWait
	}
	close(p.reading)
	p.reading = nil
}

func (p *renewingPair) maybeWarn(err error) {
	p.mu.Lock()
	warned := p.warned
	p.warned = true
	p.mu.Unlock()
	if !warned {
		p.warn(err)
	}
}
