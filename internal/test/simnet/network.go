// Package simnet is a faulty TCP network in memory, for the virtual time of a synctest bubble. It delays and
// splits what is written. A test can stall, drop or reset a connection, kill or unplug a host, and cut or delay a link.
// Writes never block, so it has no backpressure. The simulation in package whole uses it.
package simnet

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Network has listeners and connections. One mutex guards all of them.
type Network struct {
	mu        sync.Mutex
	random    *rand.Rand
	listeners map[netip.AddrPort]*listener
	unplugged map[netip.Addr]time.Time  // when each host's outage ends
	sites     map[netip.Addr]netip.Addr // a host without an entry is a site of its own
	cut       map[link]time.Time        // when each cut ends
	delays    map[link]time.Duration
	conns     []*Conn // the clients' ends
	port      uint16  // the last client port that was assigned
}

// New returns an empty network.
func New(seed uint64) *Network {
	return &Network{
		random: rand.New(rand.NewPCG(seed, 1)), listeners: map[netip.AddrPort]*listener{}, unplugged: map[netip.Addr]time.Time{},
		sites: map[netip.Addr]netip.Addr{}, cut: map[link]time.Time{}, delays: map[link]time.Duration{},
	}
}

// latency draws the delay of one packet.
func (n *Network) latency(from, to netip.Addr) time.Duration {
	return n.delays[n.link(from, to)] + time.Duration(50+n.random.IntN(2000))*time.Microsecond
}

type listener struct {
	net     *Network
	addr    netip.AddrPort
	backlog []*Conn
	changed sync.Cond // wakes Accept
}

// Listen binds an IP address and a port.
func (n *Network) Listen(addr string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[at] != nil {
		return nil, syscall.EADDRINUSE
	}
	n.listeners[at] = &listener{net: n, addr: at, changed: sync.Cond{L: &n.mu}}
	return n.listeners[at], nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	for l.net.listeners[l.addr] == l {
		if len(l.backlog) > 0 {
			c := l.backlog[0]
			l.backlog = l.backlog[1:]
			return c, nil
		}
		l.changed.Wait()
	}
	return nil, net.ErrClosed
}

func (l *listener) Close() error {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	l.close()
	return nil
}

func (l *listener) close() {
	if l.net.listeners[l.addr] == l {
		delete(l.net.listeners, l.addr)
	}
	for _, c := range l.backlog {
		c.abort()
	}
	l.backlog = nil
	l.changed.Broadcast()
}

// Dial connects from a host. It waits for as long as either host is unplugged. The name is for traces.
func (n *Network) Dial(ctx context.Context, name string, from netip.Addr, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for wait := n.latency(from, to.Addr()) + n.delays[n.link(to.Addr(), from)]; wait > 0; wait = n.outage(from, to.Addr()) {
		n.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
		n.mu.Lock()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	l := n.listeners[to]
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}
	n.port++
	c := &Conn{Name: name, net: n, addr: netip.AddrPortFrom(from, n.port), changed: sync.Cond{L: &n.mu}}
	c.peer = &Conn{Name: name, net: n, addr: to, peer: c, changed: sync.Cond{L: &n.mu}}
	n.conns = append(slices.DeleteFunc(n.conns, func(c *Conn) bool { return c.closed && c.peer.closed }), c)
	l.backlog = append(l.backlog, c.peer)
	l.changed.Signal()
	return c, nil
}

// outage returns for how long no packet passes between two hosts.
func (n *Network) outage(a, b netip.Addr) time.Duration {
	return max(time.Until(n.unplugged[a]), time.Until(n.unplugged[b]), time.Until(n.cut[n.link(a, b)]))
}

// Open returns the clients' ends of the connections that they still use.
func (n *Network) Open() []*Conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(n.conns), func(c *Conn) bool { return c.closed || c.broken != nil })
}

// Kill simulates the death of a host's process: its ports close, and its connections are reset.
func (n *Network) Kill(host netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for addr, l := range n.listeners {
		if addr.Addr() == host {
			l.close()
		}
	}
	for _, c := range n.conns {
		for _, end := range []*Conn{c, c.peer} {
			if end.addr.Addr() == host && !end.closed {
				end.abort()
			}
		}
	}
}

// Unplug holds back all packets from and to a host for a while.
func (n *Network) Unplug(host netip.Addr, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unplugged[host] = later(n.unplugged[host], d)
}

// Reaches reports whether packets pass between two hosts.
func (n *Network) Reaches(a, b netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.outage(a, b) <= 0
}

// later returns t or the time d from now, whichever is later.
func later(t time.Time, d time.Duration) time.Time { return time.Now().Add(max(d, time.Until(t))) }
