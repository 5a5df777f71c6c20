package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// staleAfter is how long a look-up is waited for before the previous answer is used.
	staleAfter = 250 * time.Millisecond
	// dialStagger is the head start that an address of a host has over the next one.
	dialStagger = 250 * time.Millisecond
)

var errResolving = errors.New("the DNS look-up has not finished in time")

// dialer is the default of Config.DialContext. A slow look-up outlives the dial that
// began it and serves a later one, so the connect timeout does not limit it.
type dialer struct {
	c          *Client
	lookupHost func(ctx context.Context, host string) ([]string, error)
	tcp        net.Dialer

	mu      sync.Mutex
	lookups map[string]*lookup // the latest, by host
}

type lookup struct {
	previous answer        // what was known before this look-up
	done     chan struct{} // closed when found and err are set
	found    []string
	err      error
}

type answer struct {
	ips     []string // of the last look-up that has found any
	unknown error    // "no such host", if a look-up has said so since: another host may have these addresses
}

// answer returns what is known after the look-up has finished.
func (l *lookup) answer() answer {
	if l.err == nil {
		return answer{ips: l.found}
	}
	if dns, ok := errors.AsType[*net.DNSError](l.err); ok && dns.IsNotFound {
		return answer{l.previous.ips, l.err}
	}
	return l.previous
}

func newDialer(c *Client) *dialer {
	return &dialer{
		c: c, lookupHost: lookupWith(net.DefaultResolver), lookups: make(map[string]*lookup),
		// Under 30 s for a peer that is gone without a word.
		tcp: net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}},
	}
}

// lookupWith avoids r.LookupHost, which waits for a silent name server even when it is canceled.
func lookupWith(r *net.Resolver) func(context.Context, string) ([]string, error) {
	return func(ctx context.Context, host string) (ips []string, err error) {
		found, err := r.LookupIPAddr(ctx, host)
		for _, ip := range found {
			ips = append(ips, ip.String())
		}
		return ips, err
	}
}

func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil {
		return d.tcp.DialContext(ctx, network, addr)
	}
	d.c.progress(fmt.Errorf("%s: %w", addr, errResolving))
	ips, err := d.resolve(ctx, host)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	d.c.progress(fmt.Errorf("%s: %w", addr, errConnecting))
	return d.dialFirst(ctx, network, ips, port)
}

func (d *dialer) resolve(ctx context.Context, host string) ([]string, error) {
	l := d.begin(host)
	var stale <-chan time.Time
	if l.previous.ips != nil && (l.previous.unknown == nil || d.c.mayHold()) {
		stale = time.After(staleAfter)
	}
	select {
	case <-l.done:
		if a := l.answer(); a.ips != nil {
			return d.use(a)
		}
		return nil, fmt.Errorf("the DNS look-up failed: %w", l.err)
	case <-stale:
		return d.use(l.previous)
	case <-ctx.Done():
		return nil, errResolving
	}
}

// use returns the addresses of a, if they are good for any request (§4.2).
func (d *dialer) use(a answer) ([]string, error) {
	if tls := d.c.cfg.TLS; a.unknown == nil || tls != nil && !tls.InsecureSkipVerify && d.c.mayHold() {
		return a.ips, nil
	}
	return nil, unknownHostError{fmt.Errorf("the DNS look-up failed: %w", a.unknown), func(ctx context.Context, network, addr string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(addr)
		return d.dialFirst(ctx, network, a.ips, port)
	}}
}

// begin returns the look-up in flight, or starts one.
func (d *dialer) begin(host string) *lookup {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := &lookup{done: make(chan struct{})}
	if last := d.lookups[host]; last != nil {
		select {
		case <-last.done:
			l.previous = last.answer()
		default:
			return last
		}
	}
	d.lookups[host] = l
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	if d.c.phase != phaseClosed { // otherwise every dial is being canceled
		d.c.wg.Go(func() {
			defer close(l.done)
			l.found, l.err = d.lookupHost(d.c.ctx, host)
		})
	}
	return l
}

// dialFirst returns the first connection that one of the addresses accepts.
func (d *dialer) dialFirst(ctx context.Context, network string, ips []string, port string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, errs := make([]net.Conn, len(ips)), make([]error, len(ips))
	var wg sync.WaitGroup
	for i, ip := range ips {
		done := make(chan struct{})
		wg.Go(func() {
			defer close(done)
			if conns[i], errs[i] = d.tcp.DialContext(ctx, network, net.JoinHostPort(ip, port)); errs[i] == nil {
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
		return nil, cmp.Or(append(errs, errConnecting)...)
	}
	for _, conn := range conns {
		if conn != nil && conn != first {
			conn.Close()
		}
	}
	return first, nil
}
