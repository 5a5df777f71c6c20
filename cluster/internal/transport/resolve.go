package transport

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	lookupTimeout  = 30 * time.Second       // long enough for several unresponsive name servers, at 5 s each
	lookupInterval = time.Second            // minimum time between two lookups of a name
	dialStagger    = 100 * time.Millisecond // head start of an address over the next one
)

// AddressBook dials peers by name, and keeps working while DNS is down or stale. It reuses the last IP
// address that worked, and resolves a name again, in the background, only when that address fails or did not
// come from DNS. It also tries the address that the peer connected from, and one that another member reports.
type AddressBook struct {
	ctx    context.Context // cancels lookups
	dialer *net.Dialer
	lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu    sync.Mutex
	names map[string]*addresses // keyed by host:port
}

// NewAddressBook returns an empty book. Canceling ctx cancels its lookups.
func NewAddressBook(ctx context.Context, dialer *net.Dialer) *AddressBook {
	return &AddressBook{ctx: ctx, dialer: dialer, lookup: net.DefaultResolver.LookupNetIP, names: map[string]*addresses{}}
}

// addresses holds the known IP addresses of one name. A zero Addr means none.
type addresses struct {
	good     netip.Addr   // the address of the last successful dial
	failed   netip.Addr   // a former good address, at which the peer did not answer
	source   netip.Addr   // the peer last connected from here
	reported netip.Addr   // another member reaches the peer here
	resolved []netip.Addr // the result of the last successful lookup

	err      error         // the error of the last lookup
	lookedUp time.Time     // when the last lookup returned
	pending  chan struct{} // closed when the lookup in flight returns; nil if there is none
}

// candidates returns the addresses to try, the most promising first.
func (a *addresses) candidates() (all []netip.Addr) {
	for _, ip := range slices.Concat([]netip.Addr{a.good}, a.resolved, []netip.Addr{a.source, a.reported}) {
		if ip.IsValid() && !slices.Contains(all, ip) {
			all = append(all, ip)
		}
	}
	if i := slices.Index(all, a.failed); i >= 0 && a.failed != a.good {
		all = slices.Concat(all[i+1:], all[:i+1]) // rotate, so that each address eventually comes first
	}
	// A peer whose name has only IPv4 addresses may connect from IPv6, or the reverse. That is no sign that it
	// has moved, so an address of a family that DNS did not return comes last, even if it has worked.
	var sameFamily, others []netip.Addr
	for _, ip := range all {
		if slices.ContainsFunc(a.resolved, func(r netip.Addr) bool { return r.Is4() == ip.Is4() }) {
			sameFamily = append(sameFamily, ip)
		} else {
			others = append(others, ip)
		}
	}
	return append(sameFamily, others...)
}

// Dial connects to host:port. It has the signature of net.Dialer.DialContext.
func (b *AddressBook) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if IsLiteral(addr) {
		return b.dialer.DialContext(ctx, network, addr)
	}
	ips, err := b.await(ctx, addr)
	if err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(addr)
	conn, ip, err := b.race(ctx, ips, port)
	if err == nil {
		b.with(addr, func(a *addresses) { a.good = ip })
	}
	return conn, err
}

// await returns the candidates for a name. It waits for DNS only while there are none.
func (b *AddressBook) await(ctx context.Context, addr string) ([]netip.Addr, error) {
	for {
		b.mu.Lock()
		a := b.names[addr]
		if a == nil {
			a = &addresses{}
			b.names[addr] = a
		}
		if !slices.Contains(a.resolved, a.good) {
			b.maybeLookUp(addr, a)
		}
		ips, pending, err := a.candidates(), a.pending, a.err
		b.mu.Unlock()
		switch {
		case len(ips) > 0:
			return ips, nil
		case pending == nil:
			return nil, err
		}
		select {
		case <-pending:
		case <-time.After(dialStagger): // the peer may have connected meanwhile
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// maybeLookUp starts a lookup. The caller holds mu.
func (b *AddressBook) maybeLookUp(addr string, a *addresses) {
	if a.pending != nil || time.Since(a.lookedUp) < lookupInterval {
		return
	}
	a.pending = make(chan struct{})
	go func() {
		ctx, cancel := context.WithTimeout(b.ctx, lookupTimeout)
		defer cancel()
		host, _, _ := net.SplitHostPort(addr)
		ips, err := b.lookup(ctx, "ip", host)
		b.mu.Lock()
		defer b.mu.Unlock()
		if err == nil {
			a.resolved = nil
			for _, ip := range ips {
				a.resolved = append(a.resolved, ip.Unmap())
			}
		}
		close(a.pending)
		a.err = err
		a.lookedUp = time.Now()
		a.pending = nil
	}()
}

// race dials ips with staggered starts, and returns the first connection that succeeds.
func (b *AddressBook) race(ctx context.Context, ips []netip.Addr, port string) (conn net.Conn, ip netip.Addr, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, errs := make([]net.Conn, len(ips)), make([]error, len(ips))
	var attempts sync.WaitGroup
	for i := 0; i < len(ips) && ctx.Err() == nil; i++ {
		done := make(chan struct{})
		attempts.Go(func() {
			defer close(done)
			conns[i], errs[i] = b.dialer.DialContext(ctx, "tcp", net.JoinHostPort(ips[i].String(), port))
			if errs[i] == nil {
				cancel()
			}
		})
		select {
		case <-done:
		case <-time.After(dialStagger):
		}
	}
	attempts.Wait()
	for i, c := range conns {
		if c == nil {
			continue
		}
		if conn == nil {
			conn, ip = c, ips[i]
		} else {
			c.Close()
		}
	}
	if conn == nil {
		return nil, ip, cmp.Or(errors.Join(errs...), ctx.Err(), errors.New("the name has no address"))
	}
	return conn, ip, nil
}

// with calls f on the entry for addr under the lock. It does nothing if addr was never dialed.
func (b *AddressBook) with(addr string, f func(*addresses)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if a := b.names[addr]; a != nil {
		f(a)
	}
}

// ConnectedFrom records the IP address that the peer at addr has connected from.
func (b *AddressBook) ConnectedFrom(addr string, ip netip.Addr) {
	b.with(addr, func(a *addresses) { a.source = ip })
}

// Reported records the IP address at which another member reaches the peer.
func (b *AddressBook) Reported(addr string, ip netip.Addr) {
	b.with(addr, func(a *addresses) { a.reported = ip })
}

// Failed records that the peer did not answer. Its IP address may belong to another host by now.
func (b *AddressBook) Failed(addr string) {
	b.with(addr, func(a *addresses) {
		if a.good.IsValid() {
			a.good, a.failed = netip.Addr{}, a.good
		}
	})
}

// Working returns the address at which each name was reached last.
func (b *AddressBook) Working() map[string]netip.Addr {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := map[string]netip.Addr{}
	for addr, a := range b.names {
		if a.good.IsValid() {
			all[addr] = a.good
		}
	}
	return all
}

// InDNS reports whether DNS has the address at which a name was reached last.
func (b *AddressBook) InDNS(addr string) (ok bool) {
	b.with(addr, func(a *addresses) { ok = slices.Contains(a.resolved, a.good) })
	return ok
}

// IsLiteral reports whether addr needs no lookup.
func IsLiteral(addr string) bool {
	_, err := netip.ParseAddrPort(addr)
	return err == nil
}
