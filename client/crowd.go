package client

import (
	"time"

	"ticketing.example/auth"
)

// When a server goes away, all its clients reconnect at once, and with TLS the next server
// needs seconds for their handshakes. A client that gives up early and tries again only adds
// to that load. So for a while after such a loss, a client is patient and frugal.
const (
	crowdTime = 30 * time.Second

	// crowdCalls is how many calls per session justify a further one, which could take the place
	// of another client's first.
	crowdCalls = 8

	// crowdRepeat replaces repeatAfter for extensions of at least crowdLease.
	crowdRepeat = releaseLimit
	crowdLease  = 3 * crowdRepeat
)

// crowd is the last loss of a server that had answered.
type crowd struct {
	lost  string // its address
	until instant
}

func (c *Client) inCrowd() bool {
	last := c.crowd.Load()
	return last != nil && c.now() < last.until
}

// expectsDelay reports whether a slow server is more likely busy with handshakes than gone.
func (c *Client) expectsDelay(addr string) bool {
	return c.cfg.TLS != nil && c.inCrowd() && (addr != c.crowd.Load().lost || len(c.cfg.Addrs) == 1)
}

// patience returns how long a step of a handshake may take.
func (c *Client) patience(addr string, usual time.Duration) time.Duration {
	if c.expectsDelay(addr) {
		return auth.Timeout
	}
	return usual
}
