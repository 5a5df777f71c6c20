package client

import (
	"context"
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
		case <-time.After(map[string]time.Duration{"slow.test": connectLimitMany + time.Second, "silent.test": time.Hour}[host]):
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
