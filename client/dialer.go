package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// lookupTimeout is how long a look-up is waited for before the previous answer is used.
	lookupTimeout = 250 * time.Millisecond
	// dialStagger is the head start that an address of a host has over the next one.
	dialStagger = 250 * time.Millisecond
)

var errResolving = errors.New("the DNS look-up has not finished in time")

// dialer is the default Config.DialContext. It keeps the client connected through DNS trouble (§4.2): a slow
// look-up outlives the dial that began it and serves a later one, and the previous answer is used meanwhile. If
// a name has several IP addresses, the dialer starts after the one that failed last.
type dialer struct {
	c          *Client
	lookupHost func(ctx context.Context, host string) ([]string, error)
	tcp        net.Dialer
	hasDialed  atomic.Bool

	// Guarded by Client.mu.
	lookups map[string]*lookup // latest look-up, by host
	reached map[string]string  // host:port to the IP address of its latest connection, until a request is answered
	failed  map[string]string  // host:port to the IP address of its latest failed connection
}

// lookup is one DNS query, in flight or finished.
type lookup struct {
	previous dnsAnswer     // the answer before this look-up
	done     chan struct{} // closed when found and err are set
	found    []string
	err      error
}

type dnsAnswer struct {
	ips      []string // result of the last successful look-up
	notFound error    // set if a later look-up said "no such host", so ips may now belong to another host
}

func (l *lookup) finished() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

// answer returns the best answer so far. l is nil before the first look-up.
func (l *lookup) answer() dnsAnswer {
	if l == nil {
		return dnsAnswer{}
	}
	if !l.finished() {
		return l.previous
	}
	if l.err == nil {
		return dnsAnswer{ips: l.found}
	}
	if dns, ok := errors.AsType[*net.DNSError](l.err); ok && dns.IsNotFound {
		return dnsAnswer{l.previous.ips, l.err}
	}
	return l.previous
}

func newDialer(c *Client) *dialer {
	return &dialer{
		c: c, lookupHost: lookupWith(net.DefaultResolver), lookups: make(map[string]*lookup),
		reached: make(map[string]string), failed: make(map[string]string),
		// The keep-alives detect a dead peer within 30 s.
		tcp: net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}},
	}
}

// lookupWith avoids r.LookupHost, which waits for a silent name server even when it is canceled.
func lookupWith(r *net.Resolver) func(context.Context, string) ([]string, error) {
	return func(ctx context.Context, host string) (ips []string, err error) {
		found, err := r.LookupIPAddr(ctx, host)
		for _, ip := range found {
			if !slices.Contains(ips, ip.String()) { // startAfter could not get past a duplicate
				ips = append(ips, ip.String())
			}
		}
		return ips, err
	}
}

// connectFunc opens a TCP connection to one IP address.
type connectFunc func(ctx context.Context, network, addr string) (net.Conn, error)

func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if !d.claimFirstDial() {
		return d.dialHost(ctx, d.tcp.DialContext, network, addr)
	}
	conn, err := d.dialHost(ctx, d.connectFirst, network, addr)
	if errors.Is(err, errFirstConnect) {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	return conn, err
}

// dialHost resolves the host of addr, and connects to one of its IP addresses.
func (d *dialer) dialHost(ctx context.Context, connect connectFunc, network, addr string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil {
		return connect(ctx, network, addr)
	}
	d.c.noteProgress(fmt.Errorf("%s: %w", addr, errResolving))
	ips, err := d.resolve(ctx, host)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	d.c.noteProgress(fmt.Errorf("%s: %w", addr, errConnecting))
	d.c.mu.Lock()
	ips = startAfter(ips, d.failed[addr])
	d.c.mu.Unlock()
	conn, ip, err := dialAny(ctx, connect, network, ips, port)
	if err == nil {
		d.c.mu.Lock()
		d.reached[addr] = ip
		d.c.mu.Unlock()
	}
	return conn, err
}

// startAfter rotates ips so that the failed one comes last (§4.2). The first address family
// stays in front, because the other one may be unreachable.
func startAfter(ips []string, failed string) []string {
	next := slices.Index(ips, failed) + 1
	if next == 0 {
		return ips
	}
	var preferred, others []string
	for _, ip := range slices.Concat(ips[next:], ips[:next]) {
		if strings.Contains(ip, ":") == strings.Contains(ips[0], ":") {
			preferred = append(preferred, ip)
		} else {
			others = append(others, ip)
		}
	}
	return append(preferred, others...)
}

// resolve looks up host. It falls back to the previous answer if the look-up is slow or fails, and mayUse
// allows.
func (d *dialer) resolve(ctx context.Context, host string) ([]string, error) {
	l := d.startLookup(host)
	var timedOut <-chan time.Time
	if l.previous.ips != nil && d.mayUse(l.previous) {
		timedOut = time.After(lookupTimeout)
	}
	select {
	case <-l.done:
	case <-timedOut:
	case <-ctx.Done():
		return nil, errResolving
	}
	a := l.answer()
	if a.ips != nil && d.mayUse(a) {
		return a.ips, nil
	}
	if a.notFound != nil {
		return nil, fmt.Errorf("the DNS look-up failed: %w", a.notFound)
	}
	return nil, fmt.Errorf("the DNS look-up failed: %w", l.err)
}

// mayUse reports whether the addresses of a may be dialed. After "no such host" they may belong to another
// server, so they are dialed only if TLS verifies the server and one of the client's leases may still run (§4.2).
func (d *dialer) mayUse(a dnsAnswer) bool {
	verified := d.c.cfg.TLS != nil && !d.c.cfg.TLS.InsecureSkipVerify
	return a.notFound == nil || verified && d.c.now() < instant(d.c.heldUntil.Load())
}

// restoreOrderLocked undoes startAfter's rotation once addr has answered a request or redirected to itself,
// because its other IP addresses may be unreachable. The IP address in use is then no longer marked as failed
// when its connection closes.
func (d *dialer) restoreOrderLocked(addr string) {
	delete(d.reached, addr)
	delete(d.failed, addr)
}

// handleFailureLocked records a failed connection to addr, and returns the error to report. After "no such
// host", the old IP address may belong to an unrelated server. A failure there is reported as a DNS failure,
// because a rejected secret or certificate would fail the waiting calls early.
func (d *dialer) handleFailureLocked(addr string, err error) error {
	d.failed[addr] = d.reached[addr]
	host, _, _ := net.SplitHostPort(addr)
	notFound := d.lookups[host].answer().notFound
	if notFound == nil || errors.Is(err, notFound) || errors.Is(err, errResolving) {
		return err
	}
	return fmt.Errorf("%s: the DNS look-up failed: %w; at the previous address: %v", addr, notFound, err)
}

// startLookup returns the look-up in flight for host, or starts one.
func (d *dialer) startLookup(host string) *lookup {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	last := d.lookups[host]
	if last != nil && !last.finished() {
		return last
	}
	l := &lookup{previous: last.answer(), done: make(chan struct{})}
	d.lookups[host] = l
	if d.c.phase != phaseClosed { // otherwise every dial is being canceled
		d.c.life.wg.Go(func() {
			defer close(l.done)
			l.found, l.err = d.lookupHost(d.c.life.ctx, host)
		})
	}
	return l
}

// dialAny returns the first connection that one of the addresses accepts, and that address.
func dialAny(ctx context.Context, connect connectFunc, network string, ips []string, port string) (net.Conn, string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, errs := make([]net.Conn, len(ips)), make([]error, len(ips))
	var wg sync.WaitGroup
	for i, ip := range ips {
		done := make(chan struct{})
		wg.Go(func() {
			defer close(done)
			conns[i], errs[i] = connect(ctx, network, net.JoinHostPort(ip, port))
			if errs[i] == nil {
				cancel()
			}
		})
		select {
		case <-done:
		case <-time.After(dialStagger):
		}
	}
	wg.Wait()
	first := cmp.Or(conns...)
	if first == nil {
		return nil, "", cmp.Or(append(errs, errConnecting)...)
	}
	for _, conn := range conns {
		if conn != nil && conn != first {
			conn.Close()
		}
	}
	return first, ips[slices.Index(conns, first)], nil
}
