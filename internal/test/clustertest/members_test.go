package clustertest

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// A node whose disk was wiped is refused under its old name. The commands in its message make it a voter again, in its
// old slot.
func TestWipedDisk(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	leader := c.AwaitLeader()
	victim := c.Follower(leader)
	victim.Signal(syscall.SIGTERM)
	victim.Exits(0)
	if err := os.RemoveAll(victim.Data); err != nil {
		t.Fatal(err)
	}
	log := startAndWantRefusal(t, victim)
	for _, want := range []string{"ticketing cluster remove " + victim.Name, "ticketing cluster add " + victim.Name, "CLUSTER_JOIN=true"} {
		if !strings.Contains(log, want) {
			t.Errorf("the message does not say %q:\n%s", want, log)
		}
	}

	c.Run("remove", victim.Name)
	if err := os.RemoveAll(victim.Data); err != nil {
		t.Fatal(err)
	}
	c.Run("add", victim.Name, "--peer="+victim.PeerAddr(), "--client="+victim.ClientAddr())
	victim.Start("CLUSTER_JOIN=true")
	c.Until("it votes again", func() bool { return strings.Join(victim.Members(), " ") == "n1 n2 n3" })
	mustAcquire(t, newClient(t, c), "k")
	hasSlots := func() bool {
		status, _ := servertest.Output(t, "cluster", "status", "--admin-addr="+victim.AdminAddr())
		return strings.Contains(status, "slots: n1=0 n2=1 n3=2")
	}
	c.Until("it takes the vacated slot", hasSlots)
	stopNodesGracefully(c.Nodes...)
	victim.Start("CLUSTER_JOIN=true")
	c.Until("it keeps the slot", hasSlots)
}

// A cluster grows from three nodes to five while a lock is held, and shrinks to three again. Removed nodes exit, and
// tokens keep increasing.
func TestJoinAndRemove(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	held := mustAcquire(t, newClient(t, c), "k", client.Lease(250*time.Second))
	for _, want := range []string{"n1 n2 n3 n4", "n1 n2 n3 n4 n5"} {
		n := c.Add()
		c.Run("add", n.Name, "--peer="+n.PeerAddr(), "--client="+n.ClientAddr())
		n.Start("CLUSTER_JOIN=true", "CLUSTER_LISTEN="+n.PeerAddr())
		c.Until(n.Name+" votes", func() bool { return strings.Join(n.Members(), " ") == want })
	}
	newest := c.Nodes[4]
	c.Until(newest.Name+" leads", func() bool {
		c.Run("transfer", newest.Name)
		return c.AwaitLeader() == newest
	})
	mustRelease(t, held) // at a leader that was not there when it was granted

	for gone, asked := range map[*servertest.Node]*servertest.Node{c.Nodes[0]: c.Nodes[1], newest: newest} { // a follower, and the leader itself
		c.Run("remove", gone.Name, "--admin-addr="+asked.AdminAddr())
		if log := gone.Exits(1); !strings.Contains(log, "was removed from the cluster") {
			t.Errorf("a node that was removed says\n%s", log)
		}
	}
	leader := c.AwaitLeader()
	if out := servertest.Run(t, 1, "cluster", "remove", "n9", "--admin-addr="+leader.AdminAddr()); !strings.Contains(out, "n9 is not a member") {
		t.Error(out)
	}
	// Two of the three left are a majority.
	c.Follower(leader).Kill()
	if token := mustAcquireReleased(t, newClient(t, c), held.Key()).Token(); token <= held.Token() {
		t.Errorf("token %d after %d", token, held.Token())
	}
}

// A node that is killed as soon as the only other one was removed needs no vote of it.
func TestTheLastNodeStartsAlone(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 2)
	leader := c.AwaitLeader()
	other := c.Follower(leader)
	c.Run("remove", other.Name)
	leader.Kill()
	other.Kill()
	leader.Start()
	c.AwaitLeader()
	mustAcquire(t, newClient(t, c), "k")
}

// A node that was not added is told so, and does not serve.
func TestJoinWithoutBeingAdded(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	n := c.Add()
	n.Start("CLUSTER_JOIN=true", "CLUSTER_LISTEN="+n.PeerAddr())
	n.Logs(0, "ticketing cluster add")
	if code, _ := n.Get("/readyz"); code != 503 {
		t.Errorf("/readyz is %d", code)
	}
	n.Signal(syscall.SIGTERM)
	n.Exits(0)
}
