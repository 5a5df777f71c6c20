package clustertest

import (
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// forOtherHosts makes a cluster on loopback wait for its order, as one does that other hosts can use.
var forOtherHosts = []string{"ALLOW_INSECURE=true", "HTTP_ADDR=0.0.0.0:0"}

func startInit(t *testing.T, n *servertest.Node, flags ...string) *servertest.Job {
	args := slices.Concat([]string{"cluster", "init", "--admin-addr=" + n.AdminAddr()}, flags)
	return servertest.StartJob(t, exec.Command(servertest.Program(t), args...))
}

func awaitReadyForInit(c *servertest.Cluster) {
	for _, n := range c.Nodes {
		c.Until(n.Name+" waits for init", func() bool { return n.Status().ReadyForInit })
	}
}

// Nodes that have lost their data wait. The next cluster needs an order, and does not repeat the tokens.
func TestEmptyNodesWaitForInit(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, forOtherHosts...)
	var last uint64
	for range 2 {
		for _, n := range c.Nodes {
			n.Start()
		}
		awaitReadyForInit(c)
		out, _ := servertest.Output(t, "health", "--admin-addr="+c.Nodes[1].AdminAddr())
		wantContains(t, out, "waits for `ticketing cluster init`. That is only for a new cluster")
		c.Nodes[2].Logs(0, "docs/operating/recover.md")
		_, readiness := c.Nodes[0].Get("/readyz")
		wantContains(t, readiness, "not ready: this node has no data, and waits for its cluster; `ticketing cluster init` is only for a new cluster")

		startInit(t, c.Nodes[2]).Exits(0)
		token := mustAcquireByCLI(t, joinClientAddrs(c), "k")
		if token <= max(last, 1<<40) || token >= 1<<53 {
			t.Errorf("the first token is %d, want one from the clock, above %d and below 2^53", token, last)
		}
		last = token
		startInit(t, c.Nodes[0], "--force").Exits(0)
		for _, n := range c.Nodes {
			n.Kill()
			if err := os.RemoveAll(n.Data); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second) // the random offset is worth 4.2 s of the clock
	}
}

func TestSimultaneousOrdersBootstrapOnce(t *testing.T) {
	t.Parallel()
	for _, round := range []struct {
		running int
		flags   []string
	}{{3, nil}, {3, []string{"--force"}}, {2, []string{"--force"}}} {
		c := servertest.NewCluster(t, 3, forOtherHosts...)
		running := c.Nodes[3-round.running:]
		for _, n := range running {
			n.Start()
		}
		var orders []*servertest.Job
		for _, n := range running {
			orders = append(orders, startInit(t, n, round.flags...))
		}
		snapshots := 0
		for _, order := range orders {
			order.Exits(0)
		}
		for _, n := range running {
			snapshots += strings.Count(n.Log.String(), "bootstrapping a new cluster")
			n.Kill()
		}
		if snapshots != 1 {
			t.Errorf("%+v: %d nodes have written a first snapshot, want 1", round, snapshots)
		}
	}
}

// n2 has backed n1's bid, and forgets that in a restart before the first snapshot arrives. n1 is then given up.
func TestAFirstSnapshotThatWasGivenUpStaysOut(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, forOtherHosts...)
	one, two, three := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	two.Start().Logs(0, "waiting for a cluster")
	two.Kill()
	empty := t.TempDir()
	if err := os.CopyFS(empty, os.DirFS(two.Data)); err != nil {
		t.Fatal(err)
	}
	two.Start()
	startInit(t, one.Start(), "--force").Exits(0)
	for _, key := range strings.Fields("a b c d e f g h") { // n1's log is the longer one
		mustAcquireByCLI(t, joinClientAddrs(c), key)
	}
	one.Kill()
	two.Kill()
	if err := errors.Join(os.RemoveAll(two.Data), os.CopyFS(two.Data, os.DirFS(empty))); err != nil {
		t.Fatal(err)
	}

	two.Start()
	startInit(t, three.Start(), "--force").Exits(0)
	mustAcquireByCLI(t, joinClientAddrs(c), "k")
	three.Kill() // so n2's vote is free
	wantContains(t, one.Start().Exits(1), "move CLUSTER_DATA_DIR away")
	three.Start()
	c.AwaitLeader()
	servertest.Run(t, 10, "acquire", "k", "--wait=0s", "--addr="+joinClientAddrs(c))
}

// Three of five could bootstrap twice: one of them may forget its part in a crash, and return beside the other two.
func TestForceToleratesOnlyOneMissingNode(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 5, forOtherHosts...)
	for _, n := range c.Nodes[:3] {
		n.Start()
	}
	order := startInit(t, c.Nodes[0], "--force")
	order.AwaitStderr("tolerates only one missing node, but n4, n5 cannot be reached: start what is missing; if it is lost for good, see docs/operating/recover.md")
	c.Nodes[3].Start()
	order.Exits(0)
}

func TestInitWaitsForItsOwnNode(t *testing.T) {
	t.Parallel()
	n := servertest.NewCluster(t, 1, forOtherHosts...).Nodes[0]
	_, stderr := startInit(t, n, "--timeout=1s").Exits(14)
	wantContains(t, stderr, "connection refused")

	order := startInit(t, n)
	order.AwaitStderr("waiting for the node's admin endpoint")
	n.Start()
	order.Exits(0)
}

func TestTheLastReleaseWaitsForInitToo(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, forOtherHosts...)
	c.Nodes[1].Start()
	c.Nodes[2].Start()
	startWithProgram(t, c.Nodes[0], servertest.ReleasedProgram(t, servertest.LastRelease))
	c.Nodes[0].Logs(0, "this node has no data, and waits for `ticketing cluster init`")
	startInit(t, c.Nodes[2]).Exits(0)
	c.AwaitLeader()
}

func TestAnOrderLapsesWithItsCommand(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, forOtherHosts...)
	one := c.Nodes[0].Start()
	c.Nodes[1].Start()
	order := startInit(t, one)
	order.AwaitStderr("n3 cannot be reached")
	time.Sleep(500 * time.Millisecond) // the command has repeated its order, which has seconds left
	order.Signal(syscall.SIGKILL)
	order.Exits(-1)
	c.Nodes[2].Start()
	awaitReadyForInit(c)
}

// n3 has the locks, so no order may replace them, even after n3 has fallen silent.
func TestInitIsRefusedBesideData(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, forOtherHosts...)
	for _, n := range c.Nodes {
		n.Kill()
	}
	survivor := c.Nodes[2].Start()
	for _, n := range c.Nodes[:2] {
		if err := os.RemoveAll(n.Data); err != nil {
			t.Fatal(err)
		}
		n.Start().Logs(0, "n3 has the data of a cluster")
	}
	_, stderr := startInit(t, survivor, "--force").Exits(1)
	wantContains(t, stderr, "n3 has the data of a cluster, which does not serve")
	survivor.Kill()
	_, stderr = startInit(t, c.Nodes[0], "--force").Exits(1)
	wantContains(t, stderr, "n3 has the data of a cluster")
}

// n1 reaches the others, and its own peer port is not where they expect it.
func TestInitNamesANodeThatCannotReachThisOne(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, forOtherHosts...)
	one := c.Nodes[0].Start("CLUSTER_LISTEN=" + c.Nodes[0].Host + ":5291")
	c.Nodes[1].Start()
	c.Nodes[2].Start()
	_, stderr := startInit(t, one, "--timeout=12s").Exits(1)
	wantContains(t, stderr, "check that n2, n3 can reach this node at "+one.PeerAddr())
}
