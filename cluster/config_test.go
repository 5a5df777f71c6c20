package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ticketing.example/cluster/internal/storage"
)

// Validate refuses invalid settings with an error that says which, and accepts the valid ones next to them.
func TestValidate(t *testing.T) {
	ok := newValidConfig()
	if err := ok.Validate(); err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("x", maxName)
	for _, c := range []struct {
		want   string // "": valid
		change func(*Config)
	}{
		{"", func(c *Config) { c.Cluster = long }},
		{`CLUSTER_NAME: name "` + long + `y"`, func(c *Config) { c.Cluster = long + "y" }},
		{`CLUSTER_NODE_ID: name ""`, func(c *Config) { c.Node = "" }},
		{`CLUSTER_NODE_ID: name "a b"`, func(c *Config) { c.Node = "a b" }},
		{"CLUSTER_PEERS is not set", func(c *Config) { c.Peers = nil }},
		{`does not name CLUSTER_NODE_ID="n3"`, func(c *Config) { c.Node = "n3" }},
		{"", func(c *Config) { c.Node, c.Join, c.Listen = "n3", true, "127.0.0.1:3" }},
		{"CLUSTER_LISTEN is not set", func(c *Config) { c.Node, c.Join = "n3", true }},
		{"add n3=host:port to CLUSTER_PEERS", func(c *Config) { c.Node, c.Join, c.Listen, c.AllowInsecure = "n3", true, "0.0.0.0:3", true }},
		{"", func(c *Config) { c.Listen, c.AllowInsecure = "0.0.0.0:1", true }},
		{"", func(c *Config) { c.Peers, c.AllowInsecure = []Peer{{"n1", "0.0.0.0:1"}}, true }},
		{"CLUSTER_PEERS: n2=[::]:2: other nodes cannot connect", func(c *Config) { c.Peers[1].Addr = "[::]:2" }},
		{"duplicate", func(c *Config) { c.Peers[1].Name = "n1" }},
		{"duplicate", func(c *Config) { c.Peers[1].Addr = "127.0.0.1:1" }},
		{`CLUSTER_PEERS="nowhere"`, func(c *Config) { c.Peers[1].Addr = "nowhere" }},
		{`CLUSTER_ADVERTISE_CLIENT=":5225"`, func(c *Config) { c.Client = ":5225" }},
		{"", func(c *Config) { c.Client = strings.Repeat("h", maxClientAddr-2) + ":1" }},
		{"at most 191 bytes", func(c *Config) { c.Client = strings.Repeat("h", maxClientAddr-1) + ":1" }},
		{`CLUSTER_LISTEN="x"`, func(c *Config) { c.Listen = "x" }},
		{"CLUSTER_DATA_DIR", func(c *Config) { c.Dir = "" }},
		{"all three or none", func(c *Config) { c.CertFile, c.KeyFile = "a", "b" }},
		{`"10.0.0.1:1" is not a loopback address`, func(c *Config) { c.Listen = "10.0.0.1:1" }},
		{"is not a loopback address", func(c *Config) { c.Listen = "0.0.0.0:1" }},
		{"is not a loopback address", func(c *Config) { c.Listen = "localhost.example:1" }},
		{"", func(c *Config) { c.Listen, c.AllowInsecure = "10.0.0.1:1", true }},
		{"", func(c *Config) { c.Listen, c.CertFile, c.KeyFile, c.CAFile = "10.0.0.1:1", "a", "b", "c" }},
		{"0 loops", func(c *Config) { c.Loops = 0 }},
	} {
		cfg := newValidConfig()
		c.change(&cfg)
		err := cfg.Validate()
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("want %q: %v", c.want, err)
		}
	}
}

func TestParsePeers(t *testing.T) {
	peers, err := ParsePeers("n1=a:1, n2=b:2")
	if err != nil {
		t.Fatal(err)
	}
	if want := []Peer{{"n1", "a:1"}, {"n2", "b:2"}}; !slices.Equal(peers, want) {
		t.Errorf("parsed peers are %v, want %v", peers, want)
	}
	if _, err := ParsePeers("n1=a:1,n2"); err == nil {
		t.Error("a peer without an address is taken")
	}
}

// Each new disk gets its own ID, and none that raft reserves. An identity of a later version is refused. A cluster's ID
// follows from its name.
func TestIDs(t *testing.T) {
	cfg := newValidConfig()
	if a, b := newIdentity(&cfg), newIdentity(&cfg); a.ID == b.ID || a.ID == 0 {
		t.Errorf("%x and %x", a.ID, b.ID)
	}
	for _, id := range []uint64{0, ^uint64(0), ^uint64(0) - 1} {
		if storage.UsableID(id) == id {
			t.Errorf("%x is used", id)
		}
	}
	later := fmt.Sprintf(`{"version": %d, "cluster": "c", "node": "n1", "id": "1"}`, storage.IdentityVersion+1)
	if _, err := storage.ReadIdentity([]byte(later), cfg.Dir, cfg.Cluster, cfg.Node); err == nil || !strings.Contains(err.Error(), "use the program that wrote it") {
		t.Errorf("data of a later version: %v", err)
	}
}

// A node dials from its listen address only if that is an IPv4 loopback address other than 127.0.0.1.
func TestAddressThatNodesConnectFrom(t *testing.T) {
	for listen, want := range map[string]string{"127.0.0.1:1": "", "127.0.1.2:1": "127.0.1.2", "[::1]:1": "", "10.0.0.1:1": ""} {
		if got := (&Config{Listen: listen}).localAddr(); got != want {
			t.Errorf("a node that listens on %s connects from %q, want %q", listen, got, want)
		}
	}
}
