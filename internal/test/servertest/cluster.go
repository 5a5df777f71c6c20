package servertest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/replica"
)

// The ports of a node, each at the node's own address.
const (
	clientPort = "5225"
	adminPort  = "5280"
	peerPort   = "5290"
)

// Member locates a cluster node: its own loopback address with the default ports,
// and a data directory that outlives its process.
type Member struct {
	Name string // n1, n2, ...
	Host string
	Data string
}

// ClientAddr is where clients connect.
func (m *Member) ClientAddr() string { return net.JoinHostPort(m.Host, clientPort) }

// AdminAddr is where metrics and status are.
func (m *Member) AdminAddr() string { return net.JoinHostPort(m.Host, adminPort) }

// PeerAddr is where the other nodes connect.
func (m *Member) PeerAddr() string { return net.JoinHostPort(m.Host, peerPort) }

// Status returns the node's view of its cluster, or the zero value if it does not answer.
func (m *Member) Status() replica.Status { return clusterStatus(m.AdminAddr()) }

// NewMember returns node i, counted from 1. network is the first three bytes of its
// IP address, and its data directory is in dir.
func NewMember(network, dir string, i int) Member {
	name := "n" + strconv.Itoa(i)
	return Member{Name: name, Host: network + "." + strconv.Itoa(i), Data: filepath.Join(dir, name)}
}

// Peers is CLUSTER_PEERS for these nodes.
func Peers(members ...*Member) string {
	var all []string
	for _, m := range members {
		all = append(all, m.Name+"="+m.PeerAddr())
	}
	return strings.Join(all, ",")
}

// Settings returns the node's environment. peers lists the initial members.
func (m *Member) Settings(peers string) []string {
	return []string{
		"LISTEN_ADDR=" + m.ClientAddr(), "ADMIN_ADDR=" + m.AdminAddr(),
		"CLUSTER_NODE_ID=" + m.Name, "CLUSTER_PEERS=" + peers, "CLUSTER_DATA_DIR=" + m.Data,
	}
}

// FreeNetwork returns the first three bytes of a range of loopback addresses that no cluster uses.
func FreeNetwork() string {
	for {
		network := fmt.Sprintf("127.%d.%d", 1+rand.IntN(250), rand.IntN(250))
		c, err := net.Dial("tcp", network+".1:"+clientPort)
		if err != nil {
			return network
		}
		c.Close()
	}
}

// Cluster is a test's cluster. Its methods, and those of its nodes, fail the test on error.
type Cluster struct {
	Nodes     []*Node
	Settings  []string      // applied to every node
	Program   string        // the nodes' binary; empty means this build
	CPUQuota  CPUQuota      // of each node
	SyncDelay time.Duration // added to each sync of the nodes that start from now on; it needs strace

	t            testing.TB
	network, dir string
	peers        string
	hasServed    bool
}

// Node is one member, across its restarts.
type Node struct {
	Member
	*Server // the last process; nil before the first
	c       *Cluster
}

// NewCluster creates a cluster whose nodes are not started yet.
func NewCluster(t testing.TB, nodes int, settings ...string) *Cluster {
	Program(t) // a build can take minutes, so it must precede the caller's deadlines and short certificates
	c := &Cluster{t: t, network: FreeNetwork(), dir: DataDir(t), Settings: settings}
	var first []*Member
	for range nodes {
		first = append(first, &c.Add().Member)
	}
	c.peers = Peers(first...)
	return c
}

// Add makes one more node. To join it needs CLUSTER_JOIN=true and its own address
// in CLUSTER_PEERS.
func (c *Cluster) Add() *Node {
	n := &Node{Member: NewMember(c.network, c.dir, len(c.Nodes)+1), c: c}
	c.Nodes = append(c.Nodes, n)
	return n
}

// Command returns the `ticketing serve` command for this node.
func (n *Node) Command(settings ...string) *exec.Cmd {
	n.c.t.Helper()
	all := slices.Concat([]string{"LOOPS=2"}, n.Settings(n.c.peers), n.c.Settings, settings)
	return Command(cmp.Or(n.c.Program, Program(n.c.t)), all...)
}

// Start starts the node, or restarts it with its existing data.
func (n *Node) Start(settings ...string) *Node {
	n.c.t.Helper()
	cmd := n.Command(settings...)
	if n.c.SyncDelay > 0 {
		cmd = WithSlowDisk(cmd, n.c.SyncDelay)
	}
	n.c.CPUQuota.apply(n.c.t, cmd)
	n.Server = StartCommand(n.c.t, cmd)
	return n
}

// Running reports whether the node has a process.
func (n *Node) Running() bool { return n.Server != nil && n.Server.Running() }

// Members returns the sorted names of the members as the node sees them. A learner's
// name ends in "?".
func (n *Node) Members() (names []string) {
	for _, m := range n.Status().Members {
		if !m.Voter {
			m.Name += "?"
		}
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return names
}

// StartAll starts every node, and returns the leader when all follow it.
func (c *Cluster) StartAll() (leader *Node) {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.Start()
	}
	return c.AwaitLeader()
}

// Until polls until ok returns true.
func (c *Cluster) Until(what string, ok func() bool) {
	c.t.Helper()
	if Until(ok) {
		return
	}
	for _, n := range c.Nodes {
		c.t.Logf("%s: %+v", n.Name, n.Status())
	}
	c.t.Fatalf("not after %v: %s", Timeout, what)
}

// AwaitLeader waits until a leader serves and all running nodes know it, and returns the leader. The first
// call runs `cluster init` if the nodes wait for that.
func (c *Cluster) AwaitLeader() (leader *Node) {
	c.t.Helper()
	c.Until("one leader that all follow", func() bool {
		leader = nil
		var first replica.Status
		for _, n := range c.Nodes {
			if !n.Running() {
				continue
			}
			s := n.Status()
			if s.ReadyForInit && !c.hasServed {
				Run(c.t, 0, "cluster", "init", "--admin-addr="+n.AdminAddr())
			}
			if first.Leader == "" {
				first = s
			}
			if s.Leader == "" || s.Leader != first.Leader || s.Term != first.Term || s.LeaderClient == "" {
				return false
			}
			if s.Serving {
				leader = n
			}
		}
		return leader != nil
	})
	c.hasServed = true
	return leader
}

// Follower returns a running node that does not lead.
func (c *Cluster) Follower(leader *Node) *Node {
	c.t.Helper()
	for _, n := range c.Nodes {
		if n != leader && n.Running() {
			return n
		}
	}
	c.t.Fatal("no node follows")
	return nil
}

// ClientAddrs returns the client addresses of all nodes.
func (c *Cluster) ClientAddrs() (all []string) {
	for _, n := range c.Nodes {
		all = append(all, n.ClientAddr())
	}
	return all
}

// AdminAddrs returns the admin addresses of all nodes, separated by commas as for --admin-addr.
func (c *Cluster) AdminAddrs() string {
	var all []string
	for _, n := range c.Nodes {
		all = append(all, n.AdminAddr())
	}
	return strings.Join(all, ",")
}

// LeadersSeen returns the sum of the leader changes that each node has seen.
func (c *Cluster) LeadersSeen() (changes uint64) {
	for _, n := range c.Nodes {
		changes += n.Status().Counts.Leaders
	}
	return changes
}

// Run runs `ticketing cluster` and returns its output. It uses the admin endpoints of all
// nodes, unless args name one. During a leader change, or when nodes lag, a command can fail or
// succeed without a reply. Run then tries again with all nodes, up to three times in all.
func (c *Cluster) Run(args ...string) string {
	c.t.Helper()
	all := "--admin-addr=" + c.AdminAddrs()
	args = slices.Concat([]string{"cluster", args[0], all}, args[1:])
	for try := 1; ; try++ {
		seen := c.LeadersSeen()
		out, code := Output(c.t, args...)
		if code == 0 || try > 1 && (strings.Contains(out, "is not a member") || strings.Contains(out, "is a member")) {
			return out
		}
		late := strings.Contains(out, "no quorum") ||
			strings.Contains(out, "can become leader") || strings.Contains(out, "transfer timed out") || strings.Contains(out, "no answer within")
		if c.AwaitLeader(); try == 3 || !late && c.LeadersSeen() == seen {
			c.t.Fatalf("ticketing %v: exit code %d\n%s", args, code, out)
		}
		args = append(args, all)
	}
}

// Run runs the program with args, checks its exit code, and returns its stdout and stderr.
func Run(t testing.TB, code int, args ...string) string {
	t.Helper()
	out, got := Output(t, args...)
	if got != code {
		t.Fatalf("ticketing %v: exit code %d, want %d\n%s", args, got, code, out)
	}
	return out
}

// Output is like [Run], but returns the exit code instead of checking it.
func Output(t testing.TB, args ...string) (out string, code int) {
	t.Helper()
	cmd := exec.Command(Program(t), args...)
	cmd.Env = Environ()
	text, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(text), cmd.ProcessState.ExitCode()
}
