package clustertest

import (
	"os"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
)

// Nodes lose their disks and are replaced, one at a time, in a sequence that has every ordered pair of nodes. A lock
// from before stays held, under its token.
func TestDisksAreLostInEveryOrder(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	cl := newClient(t, c)
	held := mustAcquire(t, cl, "k", client.Lease(250*time.Second))
	for _, i := range []int{0, 1, 2, 0, 2, 1, 0} {
		n := c.Nodes[i]
		n.Kill()
		if err := os.RemoveAll(n.Data); err != nil {
			t.Fatal(err)
		}
		if log := startAndWantRefusal(t, n); !strings.Contains(log, "ticketing cluster remove "+n.Name) {
			t.Errorf("%s, without data, says\n%s", n.Name, log)
		}
		c.Run("remove", n.Name)
		c.Run("add", n.Name, "--peer="+n.PeerAddr(), "--client="+n.ClientAddr())
		n.Start()
		c.Until(n.Name+" votes again", func() bool { return strings.Join(n.Members(), " ") == "n1 n2 n3" })
		if !isHeld(t, cl, held.Key()) {
			t.Fatalf("after %s was replaced the lock is forgotten", n.Name)
		}
	}
	mustRelease(t, held)
}

// Two of three nodes have lost their data. They must not bootstrap a new cluster, which would forget the third node's
// locks. They log why they wait, and no leader is elected.
func TestTwoDisksAreLostAtOnce(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	mustAcquire(t, newClient(t, c), "k", client.Lease(250*time.Second))
	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, n := range c.Nodes[:2] {
		if err := os.RemoveAll(n.Data); err != nil {
			t.Fatal(err)
		}
		n.Start()
	}
	for _, n := range c.Nodes[:2] {
		c.Until(n.Name+" says what it waits for", func() bool { return strings.Contains(n.Log.String(), "cluster init --force") })
	}
	c.Nodes[2].Start()
	for _, n := range c.Nodes[:2] {
		c.Until(n.Name+" knows of the data", func() bool { return strings.Contains(n.Log.String(), "n3 has the data of a cluster") })
	}
	for _, n := range c.Nodes {
		if s := n.Status(); s.Leader != "" {
			t.Errorf("%s follows %s", n.Name, s.Leader)
		}
	}
}

// A client died with its lock. The key becomes free although the leader changes
// more often than the lease lasts.
func TestLeaseExpiresDespiteLeaderChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	cl := newClient(t, c)
	const lease = 6 * time.Second
	asked, free := time.Now(), make(chan time.Duration, 1)
	held := mustAcquire(t, cl, "k", client.Lease(lease))
	go func() {
		defer func() { free <- time.Since(asked) }()
		for {
			_, err := cl.Acquire(t.Context(), held.Key(), 0, client.Wait(120*time.Second), client.Lease(time.Second))
			if client.ClassOf(err) != client.ClassIndeterminate { // the leader was killed while it waited
				if err != nil {
					t.Errorf("the key never becomes free: %v", err)
				}
				return
			}
		}
	}()
	for changes := 1; ; changes++ {
		select {
		case took := <-free:
			t.Logf("a lease of %v ended after %v and %d changes of the leader", lease, took, changes)
			if took < lease {
				t.Error("it ended early")
			}
			return
		case <-time.After(lease / 3):
		}
		if changes == 15 {
			t.Fatalf("%v after a grant for %v the key is still held", time.Since(asked), lease)
		}
		leader := c.AwaitLeader()
		leader.Kill()
		leader.Start()
	}
}
