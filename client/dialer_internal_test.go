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
