package ping

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"ticketing.example/client"
)

const (
	// The delay after a failed try grows in steps. It begins short, because behind a load balancer most tries meet a follower.
	retryDelayStep = 2 * time.Millisecond
	maxRetryDelay  = 100 * time.Millisecond

	// overlapAfter is when the next try begins beside an unanswered one, which may wait for a frozen leader or
	// merely have a slow link.
	overlapAfter = 1500 * time.Millisecond
)

// retry repeats a request through one address until it succeeds, fails for good, or ctx is done.
func (c *check) retry(ctx context.Context, a *Address, do request) *failure {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	outcomes, next := make(chan *failure), time.NewTimer(0)
	defer next.Stop()
	var last *failure
	var delay time.Duration
	running, succeeded := 0, false
	for ctx.Err() == nil {
		select {
		case <-next.C:
			running++
			go func() { outcomes <- c.runTry(ctx, a, do) }()
			next.Reset(overlapAfter)
		case f := <-outcomes:
			running--
			succeeded = f == nil
			last = moreTelling(last, f)
			if succeeded || f.final {
				stop()
			}
			delay = min(delay+retryDelayStep, maxRetryDelay)
			next.Reset(delay)
		case <-ctx.Done():
		}
	}
	for range running {
		last = moreTelling(last, <-outcomes)
	}
	if succeeded {
		return nil
	}
	return cmp.Or(last, errNotTried)
}

// moreTelling picks the failure to report: a final one; else the latest that the end of the step has not cut off;
// else the one that ran longest.
func moreTelling(earlier, later *failure) *failure {
	switch {
	case earlier == nil || later == nil:
		return cmp.Or(earlier, later)
	case earlier.final:
		return earlier
	case !later.cutOff:
		return later
	case earlier.cutOff && later.ran > earlier.ran:
		return later
	}
	return earlier
}

// try is one client's way to the leader: a connection to its address, and at most one redirect.
//
// A client would go on by itself, and return to the address. But a follower takes a client that returns for stranded
// (package stranded), which can move leadership. So the try ends there, and the next one has a new client ID.
type try struct {
	address *Address
	client  *client.Client
	end     context.CancelFunc

	mu        sync.Mutex
	dialed    bool
	resolved  bool   // the last dial has got past its DNS look-up
	connected bool   // the last dial has succeeded
	redirect  string // the leader's address, once it was dialed
	reason    error  // why the last connection ended; set when beginDial refuses another
}

var errTryOver = errors.New("the connection has closed")

func (c *check) runTry(step context.Context, a *Address, do request) *failure {
	ctx, end := context.WithCancel(step)
	defer end()
	t := &try{address: a, end: end}
	cfg := c.Client
	began := time.Now()
	cfg.Addrs = []string{a.Addr}
	cfg.Sessions = 1
	cfg.DialContext = t.dial
	cfg.Supervised = true // it waits for a slow reply instead of reconnecting
	var err error
	if t.client, err = client.New(cfg); err != nil {
		return &failure{cause: causeConnection, text: err.Error(), final: true}
	}
	defer c.closing.Go(func() { t.client.Close() })
	if err = do(ctx, t.client); err == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	deadline, _ := step.Deadline() // the client's own timeout may fire just before that of the context
	if isOver := step.Err() != nil || time.Now().After(deadline); isOver && t.reason == nil {
		f := t.explainSilence()
		f.cutOff = true
		f.ran = time.Since(began)
		return f
	}
	return t.explain(cmp.Or(t.reason, err))
}

// dial is the client's DialContext. It chooses the IP address, while the client verifies TLS against the name.
func (t *try) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if !t.beginDial(addr) {
		t.end()
		return nil, errTryOver
	}
	if addr == t.address.Addr && t.address.IP != "" {
		_, port, _ := net.SplitHostPort(addr)
		addr = net.JoinHostPort(t.address.IP, port)
	}
	dialer := net.Dialer{Control: t.noteResolved}
	conn, err := dialer.DialContext(ctx, network, addr)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.connected = err == nil
	return conn, err
}

// noteResolved is a net.Dialer's Control, which runs between the look-up and the connect.
func (t *try) noteResolved(string, string, syscall.RawConn) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.resolved = true
	return nil
}

// beginDial records a dial, and reports whether it is still part of the try.
func (t *try) beginDial(addr string) bool {
	reason := t.client.Unavailable()
	t.mu.Lock()
	defer t.mu.Unlock()
	returns := t.dialed && addr == t.address.Addr
	if returns || t.redirect != "" {
		t.reason = cmp.Or(t.reason, reason, errTryOver)
		return false
	}
	if addr != t.address.Addr {
		t.redirect = addr
	}
	t.dialed = true
	t.resolved, t.connected = false, false
	return true
}
