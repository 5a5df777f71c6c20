package keyfiles

import (
	"crypto/tls"
	"fmt"
	"sync"
	"time"
)

// readWait is how long a handshake waits for the files. A slower read serves a later connection.
const readWait = 250 * time.Millisecond

// RenewingPair is a client's certificate and key, which each handshake reads again.
type RenewingPair struct {
	load func(last *tls.Certificate, now time.Time) (*tls.Certificate, error)

	mu      sync.Mutex
	last    *tls.Certificate // the last good pair
	reading chan struct{}    // closed when load returns; nil if no read is in flight
	warned  bool             // since the last read that succeeded in time
}

// NewRenewingPair begins with first. load returns the pair that is now on disk, or why it cannot replace last.
func NewRenewingPair(first *tls.Certificate, load func(last *tls.Certificate, now time.Time) (*tls.Certificate, error)) *RenewingPair {
	return &RenewingPair{load: load, last: first}
}

// Get returns the pair for a handshake. While the files are unusable or slow to read, it returns the last
// good pair, and calls warn once.
func (p *RenewingPair) Get(request *tls.CertificateRequestInfo, warn func(error)) *tls.Certificate {
	pair := p.current(warn)
	if request.SupportsCertificate(pair) != nil { // like tls.Config.Certificates, in case the server needs none
		return new(tls.Certificate)
	}
	return pair
}

func (p *RenewingPair) current(warn func(error)) *tls.Certificate {
	select {
	case <-p.startRead(warn):
	case <-time.After(readWait):
		p.maybeWarn(warn, fmt.Errorf("its files were not read within %v", readWait))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last
}

func (p *RenewingPair) startRead(warn func(error)) (done <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reading == nil {
		p.reading = make(chan struct{})
		go p.read(p.last, warn)
	}
	return p.reading
}

func (p *RenewingPair) read(last *tls.Certificate, warn func(error)) {
	begun := time.Now()
	pair, err := p.load(last, begun)
	if err != nil {
		p.maybeWarn(warn, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.last = pair
		if p.warned && time.Since(begun) < readWait {
			p.warned = false
		}
	}
	close(p.reading)
	p.reading = nil
}

func (p *RenewingPair) maybeWarn(warn func(error), err error) {
	p.mu.Lock()
	warned := p.warned
	p.warned = true
	p.mu.Unlock()
	if !warned {
		warn(err)
	}
}
