package main

import (
	"testing"

	"ticketing.example/internal/config/setting"
)

// A server that is limited to development may listen only on loopback. It must bind the very address that it has
// checked, because a second lookup of the host name could give another.

// singleNodeOnLocalhost returns the settings of a server that is not in a cluster.
func singleNodeOnLocalhost() *serveCmd {
	c := &serveCmd{ListenAddr: "localhost:5225"}
	c.ClusterName = setting.Text{Given: true, Value: "ticketing"} // the flag's default; any other value means a cluster
	return c
}

func TestDevelopmentReplacesAHostNameWithTheCheckedAddress(t *testing.T) {
	c := singleNodeOnLocalhost()
	if err := c.limitToDevelopment(t.Context()); err != nil {
		t.Fatal(err)
	}
	if want := setting.HostPort("127.0.0.1:5225"); c.ListenAddr != want {
		t.Errorf("the listen address is %q, want %q", c.ListenAddr, want)
	}
}

// A later lookup could succeed, and give an address that was never checked.
func TestDevelopmentRefusesAHostNameThatDoesNotResolve(t *testing.T) {
	c := singleNodeOnLocalhost()
	c.AdminAddr = "no..name:5280" // malformed, so the lookup fails without a DNS query
	if err := c.limitToDevelopment(t.Context()); err == nil {
		t.Errorf("the admin address %q is accepted, want an error", c.AdminAddr)
	}
}
