package cluster

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"ticketing.example/cluster/internal/transport"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/replica/stranded"
)

// Config configures a node. The field comments name the server settings.
type Config struct {
	Node    string // CLUSTER_NODE_ID: the node's unique name
	Cluster string // CLUSTER_NAME: nodes with different cluster names reject each other
	Peers   []Peer // CLUSTER_PEERS: the initial members, or some members if Join is set
	Listen  string // CLUSTER_LISTEN: host:port for the other nodes; empty means the address in Peers
	Client  string // CLUSTER_ADVERTISE_CLIENT: host:port that clients are redirected to
	Dir     string // CLUSTER_DATA_DIR: created if missing
	Join    bool   // CLUSTER_JOIN: a node without data waits to be added to a running cluster

	ServesOtherHosts bool // a listener for clients is not written as a loopback address, so a new cluster needs Init

	StateDir string // STATE_DIR: the node refuses to bootstrap if a single-node server left state there or in Dir

	CertFile, KeyFile, CAFile string // CLUSTER_TLS_*: all or none
	AllowInsecure             bool   // ALLOW_INSECURE: permits peer traffic without TLS on non-loopback addresses

	FirstToken uint64 // FIRST_TOKEN: a new cluster's fencing tokens start at the highest value among its nodes; 0 means the clock
	// Slot (V3_SLOT) is the node's index in the address list of a client of the older protocol 3. By default an
	// initial member takes its index in Peers, and any other node a vacant one.
	Slot    *uint8
	Auth    bool          // clients need a secret; members compare this and MaxHold
	MaxHold time.Duration // MAX_HOLD

	AdminRequireToken, ClientTLS string // only compared between members, as in replica.Settings

	// CertificateWarnings returns this node's warnings, for the status of all members. It must not block, and may be nil.
	CertificateWarnings func() []string
	PeerTLS             *credentials.PeerTLS // CLUSTER_TLS_* if the caller has loaded them; nil means that Open does

	Loops         int          // number of event loops that call Submit
	SnapshotEvery uint64       // log entries between two snapshots; 0 means 20,000
	Logger        *slog.Logger // nil disables logging

	requestTimeout, diskCheckTimeout time.Duration // test overrides; 0 means the constant of the same name
	randomOffsets                    uint64        // likewise

	Stranded *stranded.Detector // shared with this node's server; may be nil

	// Vitals describes the rest of this process, for the status of all members. It must not block, and may be nil.
	Vitals func() replica.ProcessVitals
}

// Peer is a node's name and the address at which the other nodes reach it.
type Peer struct {
	Name string
	Addr string // host:port
}

const maxName = 64 // bytes of a node's or a cluster's name

// ParsePeers parses CLUSTER_PEERS, a comma-separated list of name=host:port.
func ParsePeers(text string) ([]Peer, error) {
	var peers []Peer
	for _, item := range strings.Split(text, ",") {
		name, addr, ok := strings.Cut(strings.TrimSpace(item), "=")
		if !ok {
			return nil, fmt.Errorf("CLUSTER_PEERS: %q: must be name=host:port, comma-separated", item)
		}
		peers = append(peers, Peer{Name: name, Addr: addr})
	}
	return peers, nil
}

// Validate reports the first invalid setting, with its value and the allowed values.
func (c *Config) Validate() error {
	if err := checkName("CLUSTER_NODE_ID", c.Node); err != nil {
		return err
	}
	if err := checkName("CLUSTER_NAME", c.Cluster); err != nil {
		return err
	}
	if err := c.checkPeers(); err != nil {
		return err
	}
	if err := checkClientAddr("CLUSTER_ADVERTISE_CLIENT", c.Client); err != nil {
		return err
	}
	if err := checkReachable("CLUSTER_ADVERTISE_CLIENT", c.Client, c.PeerAddrs()); err != nil && !c.mayBeOneHost() {
		return err
	}
	if err := checkListenAddr("CLUSTER_LISTEN", c.ListenAddr()); err != nil {
		return err
	}
	switch {
	case c.Dir == "":
		return fmt.Errorf("CLUSTER_DATA_DIR is not set: each node needs its own directory")
	case (c.CertFile == "") != (c.KeyFile == "") || (c.CertFile == "") != (c.CAFile == ""):
		return fmt.Errorf("CLUSTER_TLS_CERT_FILE=%q, CLUSTER_TLS_KEY_FILE=%q, CLUSTER_TLS_CA_FILE=%q: set all three or none",
			c.CertFile, c.KeyFile, c.CAFile)
	case c.CertFile == "" && !c.AllowInsecure && !IsLoopback(c.ListenAddr()):
		return fmt.Errorf("CLUSTER_LISTEN=%q is not a loopback address: set CLUSTER_TLS_CERT_FILE, _KEY_FILE and _CA_FILE"+
			" (`ticketing certs` generates them), or ALLOW_INSECURE=true", c.ListenAddr())
	case c.Slot != nil && *c.Slot > MaxSlot:
		return fmt.Errorf("V3_SLOT=%d: must be 0..%d", *c.Slot, MaxSlot)
	case c.Loops < 1:
		return fmt.Errorf("%d loops; must be at least 1", c.Loops)
	}
	return nil
}

func (c *Config) checkPeers() error {
	if len(c.Peers) == 0 {
		return fmt.Errorf("CLUSTER_PEERS is not set: must be name=host:port, comma-separated")
	}
	names, addrs := map[string]bool{}, map[string]bool{}
	for _, p := range c.Peers {
		if err := checkName("CLUSTER_PEERS", p.Name); err != nil {
			return err
		}
		if err := checkAddr("CLUSTER_PEERS", p.Addr); err != nil {
			return err
		}
		if isUnspecified(p.Addr) && (c.Join || len(c.Peers) > 1) {
			return fmt.Errorf("CLUSTER_PEERS: %s=%s: other nodes cannot connect to this address; must be the address of a host", p.Name, p.Addr)
		}
		if names[p.Name] || addrs[p.Addr] {
			return fmt.Errorf("CLUSTER_PEERS: %s=%s: duplicate name or address", p.Name, p.Addr)
		}
		names[p.Name], addrs[p.Addr] = true, true
	}
	if !c.Join && !names[c.Node] {
		return fmt.Errorf("CLUSTER_PEERS does not name CLUSTER_NODE_ID=%q: add it, or set CLUSTER_JOIN=true to join a running cluster", c.Node)
	}
	if c.peerAddr() == "" {
		return fmt.Errorf("CLUSTER_LISTEN is not set and CLUSTER_PEERS does not name CLUSTER_NODE_ID=%q: set either", c.Node)
	}
	if c.Join && isUnspecified(c.peerAddr()) {
		return fmt.Errorf("CLUSTER_LISTEN=%q: other nodes cannot connect to this address; add %s=host:port to CLUSTER_PEERS", c.Listen, c.Node)
	}
	for _, p := range c.Peers {
		if err := checkReachable("CLUSTER_PEERS: "+p.Name, p.Addr, c.PeerAddrs()); err != nil {
			return err
		}
	}
	return checkReachable("CLUSTER_LISTEN", c.peerAddr(), c.PeerAddrs())
}

// PeerAddrs returns the peer addresses that the settings name, this node's included.
func (c *Config) PeerAddrs() (addrs []string) {
	for _, p := range c.Peers {
		addrs = append(addrs, p.Addr)
	}
	if !slices.Contains(addrs, c.peerAddr()) {
		addrs = append(addrs, c.peerAddr())
	}
	return addrs
}

// mayBeOneHost reports whether the peers' names may all stand for this host, because only it can reach the peer port.
func (c *Config) mayBeOneHost() bool {
	return IsLoopback(c.ListenAddr()) && !slices.ContainsFunc(c.PeerAddrs(), transport.IsLiteral)
}

// SpansHosts reports whether the settings name members on several hosts.
func (c *Config) SpansHosts() bool { return spanHosts(c.PeerAddrs()) }

func sortedByName(peers []Peer) []Peer {
	return slices.SortedFunc(slices.Values(peers), func(a, b Peer) int { return cmp.Compare(a.Name, b.Name) })
}

// peersText returns CLUSTER_PEERS in a canonical order, so that nodes can compare it.
func (c *Config) peersText() string {
	var text []string
	for _, p := range sortedByName(c.Peers) {
		text = append(text, p.Name+"="+p.Addr)
	}
	return strings.Join(text, ",")
}

func (c *Config) peerAddr() string {
	for _, p := range c.Peers {
		if p.Name == c.Node {
			return p.Addr
		}
	}
	return c.Listen
}

// ListenAddr returns the address that the peer port binds.
func (c *Config) ListenAddr() string { return cmp.Or(c.Listen, c.peerAddr()) }

func checkName(setting, name string) error {
	if name == "" || len(name) > maxName || strings.ContainsFunc(name, func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_.", r))
	}) {
		return fmt.Errorf("%s: name %q: must be 1 to %d letters, digits, '-', '_' and '.'", setting, name, maxName)
	}
	return nil
}

// Processors is how many CPUs (GOMAXPROCS) a node needs in addition to those of its event loops: one for the
// Raft goroutine.
const Processors = 1
