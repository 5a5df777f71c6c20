package client

import (
	"time"

	"ticketing.example/auth"
)

// When a server goes away, all its clients reconnect at once, and with TLS the next server
// needs seconds for their handshakes. A client that gives up early and tries again only adds
// to that load. So for a while after such a loss, a client is patient and frugal.
const (
	stormDuration = 30 * time.Second

	// stormSessionCalls is how many calls per session justify a further one, which could take the place
	// of another client's first.
	stormSessionCalls = 8

	// stormResendAfter replaces resendAfter for extensions of at least stormMinLease.
	stormResendAfter = releaseTimeout
	stormMinLease    = 3 * stormResendAfter
)

// reconnectStorm is the last loss of a server that had answered.
type reconnectStorm struct {
	lostAddr string // its address
	silent   bool   // it has closed no connection, so it may be frozen
	until    instant
}

// noteSilence begins a crowd, unless the silent server is the one that is busy with the present crowd.
func (c *Client) noteSilence(addr string) {
	if !c.expectsDelay(addr) {
		c.storm.Store(&reconnectStorm{lostAddr: addr, silent: true, until: c.now().add(stormDuration)})
	}
}

func (c *Client) inStorm() bool {
	last := c.storm.Load()
	return last != nil && c.now() < last.until
}

// expectsDelay reports whether a slow server is more likely busy with handshakes than gone.
func (c *Client) expectsDelay(addr string) bool {
	if c.cfg.TLS == nil || !c.inStorm() {
		return false
	}
	last := c.storm.Load()
	return addr != last.lostAddr || len(c.cfg.Addrs) == 1 && !last.silent
}

// timeoutsFor returns the timeouts of a new connection. After silence, addr may be another name of the
// frozen server, so it gets more time only if a redirect or an answer has vouched for it.
func (c *Client) timeoutsFor(addr string, confirmed bool) timeouts {
	if c.expectsDelay(addr) && (confirmed || !c.storm.Load().silent) {
		return timeouts{connect: connectTimeout, tls: auth.Timeout, greeting: auth.Timeout, hello: auth.Timeout}
	}
	return c.usualTimeouts()
}
