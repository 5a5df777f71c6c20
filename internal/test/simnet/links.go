package simnet

import (
	"cmp"
	"net/netip"
	"time"
)

// link is one direction between two sites. A site is named by one of its hosts.
type link struct{ from, to netip.Addr }

// Locate puts a host at the site of another, whose links it then shares.
func (n *Network) Locate(host, site netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sites[host] = site
}

func (n *Network) link(from, to netip.Addr) link {
	return link{cmp.Or(n.sites[from], from), cmp.Or(n.sites[to], to)}
}

// Cut holds back all packets between two sites for a while.
func (n *Network) Cut(a, b netip.Addr, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range []link{n.link(a, b), n.link(b, a)} {
		n.cut[l] = later(n.cut[l], d)
	}
}

// SetDelay sets the time that is added to each packet from one site to another.
func (n *Network) SetDelay(from, to netip.Addr, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[n.link(from, to)] = d
}

// Delay returns what SetDelay has set.
func (n *Network) Delay(from, to netip.Addr) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.delays[n.link(from, to)]
}
