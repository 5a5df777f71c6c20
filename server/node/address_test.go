package node

import (
	"context"
	"errors"
	"testing"

	"ticketing.example/internal/config/setting"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func TestResolve(t *testing.T) {
	for given, want := range map[string]struct {
		addr     string
		loopback bool
	}{
		"127.0.0.1:5225":          {"127.0.0.1:5225", true},
		"127.9.9.9:0":             {"127.9.9.9:0", true},
		"[::1]:5225":              {"[::1]:5225", true},
		"[::ffff:127.0.0.1]:5225": {"[::ffff:127.0.0.1]:5225", true},
		"localhost:5225":          {"127.0.0.1:5225", true},
		"0.0.0.0:5225":            {"0.0.0.0:5225", false},
		"[::]:5225":               {"[::]:5225", false},
		"[::ffff:0.0.0.0]:5225":   {"[::ffff:0.0.0.0]:5225", false},
		":5225":                   {":5225", false},
		"10.0.0.1:5225":           {"10.0.0.1:5225", false},
		"128.0.0.1:5225":          {"128.0.0.1:5225", false},
		"[fe80::1%lo]:5225":       {"[fe80::1%lo]:5225", false},
	} {
		got, err := Resolve(context.Background(), "LISTEN_ADDR", given)
		if err != nil {
			t.Errorf("%s: %v", given, err)
			continue
		}
		if got.Bind != want.addr || got.Loopback != want.loopback {
			t.Errorf("%s: %s, loopback %v; want %s, %v", given, got.Bind, got.Loopback, want.addr, want.loopback)
		}
	}
}

// A name is loopback only if all its addresses are. The test's network has no route to the other address.
func TestResolveAName(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	dns, err := servertest.StartDNS(t.TempDir())
	need.Require(t, err)
	defer dns.Close()
	for _, c := range []struct {
		ips      []string
		loopback bool
	}{{[]string{"127.0.0.2", "127.0.0.3"}, true}, {[]string{"192.0.2.1"}, false}, {[]string{"127.0.0.2", "192.0.2.1"}, false}} {
		dns.Point("localhost.cluster.test", c.ips...)
		got, err := Resolve(t.Context(), "LISTEN_ADDR", "localhost.cluster.test:5225")
		if err != nil {
			t.Errorf("resolving a name with the addresses %v: %v", c.ips, err)
			continue
		}
		if got.Loopback != c.loopback {
			t.Errorf("Loopback of a name with the addresses %v is %v, want %v", c.ips, got.Loopback, c.loopback)
		}
	}
}

// A name that means nothing is the environment's fault, not bound anywhere.
func TestResolveUnknownHost(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // no resolver is asked
	_, err := Resolve(ctx, "LISTEN_ADDR", "no-such-host.invalid:5225")
	var refused *setting.Error
	if !errors.As(err, &refused) || !refused.Machine {
		t.Errorf("Resolve of an unknown host: %v, want a setting.Error with Machine set", err)
	}
}
