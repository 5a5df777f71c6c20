package clustertest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// forceFailover waits until all three nodes vote, kills the leader, and restarts it once another node leads.
func forceFailover(c *servertest.Cluster) {
	for _, n := range c.Nodes {
		c.Until("all vote", func() bool { return slices.Equal(n.Members(), []string{"n1", "n2", "n3"}) })
	}
	leader := c.AwaitLeader()
	leader.Kill()
	c.AwaitLeader()
	leader.Start()
	c.AwaitLeader()
}

// A cluster imports the state of a single node that has stopped or crashed. The held key is not granted until it is
// released or, after the crash, until `resume`. Tokens keep increasing.
func TestImportFromASingleNode(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		c := servertest.NewCluster(t, 3)
		dir := c.Nodes[1].Data // one directory is both STATE_DIR and CLUSTER_DATA_DIR, as in the package
		s := servertest.Start(t, "STATE_DIR="+dir)
		token := mustAcquireByCLI(t, s.Client, "held")
		args := []string{"cluster", "import", "--state-dir=" + dir, "--cluster-data-dir=" + dir, "--cluster-node-id=n2",
			"--cluster-peers=" + servertest.Peers(&c.Nodes[0].Member, &c.Nodes[1].Member, &c.Nodes[2].Member)}
		servertest.Run(t, 1, args...) // the server still runs
		s.Signal(signal)
		<-s.Ended()
		servertest.Run(t, 0, args...)
		if _, err := os.Stat(dir + "/run"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v: looking for the ID of a page of holds returns %v, want it to be gone", signal, err)
		}
		servertest.Run(t, 1, args...)
		c.StartAll()
		forceFailover(c)
		wantNotGranted(t, c, "held")
		if signal == syscall.SIGKILL {
			servertest.Run(t, 0, "resume", "--admin-addr="+c.AwaitLeader().AdminAddr())
		} else {
			servertest.Run(t, 0, "release", "held", fmt.Sprint(token), "--addr="+joinClientAddrs(c))
		}
		if next := mustAcquireByCLI(t, joinClientAddrs(c), "held"); next <= token {
			t.Errorf("%v: token %d after %d", signal, next, token)
		}
		killAndWipeAll(t, c)
	}
}

// A cluster is recovered from one node that has missed the last release and grant. Grants pause, also across a
// failover, until `resume` or the end of --pause. Known locks stay held, and tokens increase, even after a second
// recovery from the same copy.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "MAX_HOLD=1h")
	survivor, copied := c.Nodes[2], t.TempDir()
	recoverArgs := []string{"cluster", "recover", "--cluster-data-dir=" + survivor.Data}
	known := mustAcquireByCLI(t, joinClientAddrs(c), "known")
	stale := mustAcquireByCLI(t, joinClientAddrs(c), "missed")
	c.Until("it has the grants", func() bool { return survivor.Status().Keys == 2 })
	wantContains(t, servertest.Run(t, 1, recoverArgs...), "stopped node")
	survivor.Kill()
	wantContains(t, servertest.Run(t, 1, recoverArgs...), "stop all nodes")
	if err := os.CopyFS(copied, os.DirFS(survivor.Data)); err != nil {
		t.Fatal(err)
	}
	restore := func() {
		killAndWipeAll(t, c)
		if err := os.CopyFS(survivor.Data, os.DirFS(copied)); err != nil {
			t.Fatal(err)
		}
	}
	c.AwaitLeader()
	servertest.Run(t, 0, "release", "missed", fmt.Sprint(stale), "--addr="+joinClientAddrs(c))
	missed := mustAcquireByCLI(t, joinClientAddrs(c), "missed")
	restore()
	survivor.Start()
	c.Nodes[0].Start() // an empty node is no help
	c.Until("quorum lost", func() bool { return survivor.Status().QuorumLost })
	wantContains(t, c.Run("status", "--admin-addr="+survivor.AdminAddr()), "ticketing cluster recover")
	wantContains(t, servertest.Run(t, 0, "status", "--admin-addr="+survivor.AdminAddr()), "quorum lost")
	c.Nodes[0].Kill()
	survivor.Kill()

	wantContains(t, servertest.Run(t, 0, recoverArgs...), "No key is granted for 1h0m0s")
	c.StartAll()
	wantNotGranted(t, c, "unknown")
	forceFailover(c)
	waiter := make(chan error, 1)
	cl := newClient(t, c)
	go func() {
		_, err := cl.Acquire(t.Context(), "missed", 0, client.Wait(2*time.Second))
		waiter <- err
	}()
	c.Until("a client waits", func() bool { return len(waiter) > 0 || c.AwaitLeader().Metrics().Sum("ticketing_waiters") > 0 })
	servertest.Run(t, 0, "release", "missed", fmt.Sprint(stale), "--addr="+joinClientAddrs(c))
	if <-waiter == nil {
		t.Fatal("an outdated hold was handed over during the pause")
	}
	wantNotGranted(t, c, "missed")
	wantContains(t, c.Run("status"), "ticketing resume")
	c.Until("a follower shows the pause, and whose figures it has", func() bool {
		n := c.Follower(c.AwaitLeader())
		_, status := n.Get("/status")
		return strings.Contains(status, "paused_until") && strings.Contains(servertest.Run(t, 0, "status", "--admin-addr="+n.AdminAddr()), "of the follower "+n.Name)
	})
	servertest.Run(t, 0, "resume", "--admin-addr="+c.Follower(c.AwaitLeader()).AdminAddr())
	first := mustAcquireByCLI(t, joinClientAddrs(c), "missed")
	forceFailover(c)
	wantNotGranted(t, c, "known")
	servertest.Run(t, 0, "release", "known", fmt.Sprint(known), "--addr="+joinClientAddrs(c))
	last := mustAcquireByCLI(t, joinClientAddrs(c), "known")

	restore()
	servertest.Run(t, 0, append(recoverArgs, "--pause=5s")...)
	begun := time.Now()
	c.StartAll()
	second := mustAcquireByCLI(t, joinClientAddrs(c), "unknown")
	if took := time.Since(begun); took < 5*time.Second {
		t.Errorf("granted after %v", took)
	}
	if first <= missed || second <= last || second >= 1<<53 {
		t.Errorf("tokens %d; after one recovery %d and %d; after another from the same copy %d", missed, first, last, second)
	}
	c.Until("the pause leaves the state", func() bool { s := survivor.Status(); return s.PauseSeconds == 0 && s.Keys == 3 })
}

// FIRST_TOKEN sets the first token of a new cluster or single node. A lower value at a restart does not lower the counter.
func TestFirstToken(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	dir := servertest.DataDir(t)
	var last [2]uint64
	for round, first := range []string{"FIRST_TOKEN=5000", "FIRST_TOKEN=7"} {
		c.Nodes[0].Start()
		c.Nodes[1].Start()
		c.Nodes[2].Start(first) // not the node that bootstraps
		c.AwaitLeader()
		s := servertest.Start(t, "STATE_DIR="+dir, first)
		for i, addr := range []string{joinClientAddrs(c), s.Client} {
			token, highestFirst := mustAcquireByCLI(t, addr, first), uint64(5000+1<<24)
			if addr == s.Client { // only a cluster adds a random offset
				highestFirst = 5000
			}
			if round == 0 && (token < 5000 || token > highestFirst) || token <= last[i] || token >= 1<<53 {
				t.Errorf("%s at %s: token %d, after %d", first, addr, token, last[i])
			}
			last[i] = token
		}
		s.Signal(syscall.SIGTERM)
		s.Exits(0)
		for _, n := range c.Nodes {
			n.Kill()
		}
	}
}

// A new cluster adds a random offset below 2^24 to the FIRST_TOKEN of any initial member, up to the highest allowed value.
func TestRandomFirstToken(t *testing.T) {
	t.Parallel()
	const highest = 9_000_000_000_000_000_000
	seen := map[uint64]bool{}
	for _, first := range []uint64{1 << 30, 1 << 30, highest - 1} {
		c := servertest.NewCluster(t, 3)
		c.Nodes[0].Start() // bootstraps, with the settings of the others
		c.Nodes[1].Start()
		c.Nodes[2].Start(fmt.Sprint("FIRST_TOKEN=", first))
		c.AwaitLeader()
		token := mustAcquireByCLI(t, joinClientAddrs(c), "k")
		if token < first || token > min(first+1<<24-1, highest) || seen[token] {
			t.Errorf("FIRST_TOKEN=%d: token %d, after %v", first, token, seen)
		}
		seen[token] = true
	}
}
