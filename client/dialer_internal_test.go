package client

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/client/scripted"
)

func TestALookUpMayTakeLongerThanAConnection(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := scripted.New()
	defer srv.Close()
	defer l.Close()
	go srv.Serve(l)
	c, err := New(Config{Addrs: []string{strings.Replace(l.Addr().String(), "127.0.0.1", "slow.test", 1), "silent.test:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	d := newDialer(c)
	c.cfg.DialContext = d.dial
	d.lookupHost = func(ctx context.Context, host string) ([]string, error) {
		select {
		case <-time.After(map[string]time.Duration{"slow.test": clusterConnectTimeout + time.Second, "silent.test": time.Hour}[host]):
			return []string{"127.0.0.2", "127.0.0.1"}, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if _, err := c.Acquire(t.Context(), "early", 0, Wait(time.Second)); err == nil || !strings.Contains(err.Error(), "DNS") {
		t.Errorf("got %v, want an error that names DNS", err)
	}
	if _, err := c.Acquire(t.Context(), "k", 0); err != nil {
		t.Error(err)
	}
}

func TestOnlyNoSuchHostDiscardsThePreviousAnswer(t *testing.T) {
	c, err := New(Config{Addrs: []string{"lock.test:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	d := newDialer(c)
	servfail := &net.DNSError{IsTemporary: true}
	for i, step := range []struct {
		err   error
		found bool
	}{{servfail, false}, {nil, true}, {servfail, true}, {&net.DNSError{IsTimeout: true}, true}, {&net.DNSError{IsNotFound: true}, false}, {servfail, false}} {
		d.lookupHost = func(context.Context, string) ([]string, error) {
			if step.err != nil {
				return nil, step.err
			}
			return []string{"127.0.0.1"}, nil
		}
		<-d.startLookup("lock.test").done
		if ips, err := d.resolve(t.Context(), "lock.test"); (len(ips) == 1) != step.found || (err == nil) != step.found {
			t.Errorf("step %d: got %v, %v", i, ips, err)
		}
		<-d.lookups["lock.test"].done
	}
}

// After DNS says "no such host", a TLS client uses the cached address only while it holds a lock and verifies
// certificates.
func TestOnlyVerifiedTLSVouchesForAnUnknownHost(t *testing.T) {
	for _, skips := range []bool{false, true} {
		c, err := New(Config{Addrs: []string{"lock.test:1"}, TLS: &tls.Config{InsecureSkipVerify: skips}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		d, unknown := newDialer(c), dnsAnswer{[]string{"127.0.0.1"}, &net.DNSError{IsNotFound: true}}
		if d.mayUse(unknown) {
			t.Errorf("InsecureSkipVerify %v: the address is used without a ticket", skips)
		}
		c.heldUntil.Store(int64(c.now().add(time.Hour)))
		if used := d.mayUse(unknown); used == skips {
			t.Errorf("InsecureSkipVerify %v: the address is used: %v", skips, used)
		}
	}
}

func TestAnAttemptStartsAfterTheFailedAddressOfItsFamily(t *testing.T) {
	for _, c := range []struct{ ips, failed, want string }{
		{"1 2 3", "", "1 2 3"},
		{"1 2 3", "1", "2 3 1"},
		{"1 2 3", "3", "1 2 3"},
		{"1 ::1", "1", "1 ::1"},
		{"::1 ::2 1 2", "1", "::1 ::2 2 1"},
	} {
		if got := strings.Join(startAfter(strings.Fields(c.ips), c.failed), " "); got != c.want {
			t.Errorf("%s after %q has failed: got %s, want %s", c.ips, c.failed, got, c.want)
		}
	}
}

// The query for MAX_HOLD records which IP address has failed, and a redirect clears that. The query has connections of
// its own, which the conformance kit does not reach.
func TestMaxHoldQueryChangesTheAddressOrder(t *testing.T) {
	const ip = "127.0.0.1"
	for name, step := range map[string]struct {
		answer        func(addr string) scripted.Order
		before, after string // the address that has failed last
	}{
		"a failure moves on":            {func(string) scripted.Order { return scripted.Error("no_leader") }, "", ip},
		"a redirect restores the order": {scripted.Moved, ip, ""},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", ip+":0")
			if err != nil {
				t.Fatal(err)
			}
			balancer := scripted.New()
			defer balancer.Close()
			defer l.Close()
			addr := strings.Replace(l.Addr().String(), ip, "lock.test", 1)
			balancer.MaxHold(time.Hour)
			balancer.Script(step.answer(addr))
			go balancer.Serve(l)
			c, err := New(Config{Addrs: []string{addr}})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			c.dialer.lookupHost = func(context.Context, string) ([]string, error) { return []string{ip}, nil }
			c.dialer.failed[addr] = step.before
			if maxHold, err := c.queryMaxHoldAnywhere(t.Context()); maxHold != time.Hour || err != nil {
				t.Fatalf("got %v, %v", maxHold, err)
			}
			if got := c.dialer.failed[addr]; got != step.after {
				t.Errorf("the next connection would start after %q, want %q", got, step.after)
			}
		})
	}
}
