package clustertest

import (
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// One node listens on ports that nobody knows, so it only dials out. As the leader, it gives up leadership.
func TestUnreachedLeaderHandsOver(t *testing.T) {
	t.Parallel()
	const transferLogText = "no member reaches this node's peer port"
	c := startCluster(t, 3)
	hidden, current := c.Nodes[0], c.Nodes[1]
	stopGracefully(hidden.Server)
	hidden.Start("CLUSTER_LISTEN="+net.JoinHostPort(hidden.Host, "5291"), "LISTEN_ADDR="+net.JoinHostPort(hidden.Host, "5226"),
		"CLUSTER_ADVERTISE_CLIENT="+hidden.ClientAddr())
	transferTo := func(n *servertest.Node) {
		servertest.Output(t, "cluster", "transfer", n.Name, "--admin-addr="+c.AwaitLeader().AdminAddr())
	}
	c.Until("the hidden node gives up leadership", func() bool {
		if strings.Contains(hidden.Log.String(), transferLogText) {
			return true
		}
		if !hidden.Status().Serving {
			transferTo(hidden)
		}
		return false
	})
	mustAcquire(t, newClient(t, c), "key")

	// The hellos of one member are enough for a leader to stay.
	hidden.Kill()
	c.Until("n2 leads", func() bool { transferTo(current); return current.Status().Serving })
	time.Sleep(7 * time.Second)
	if strings.Contains(current.Log.String(), transferLogText) {
		t.Error("a leader that is reached has given up leadership")
	}
}

// No client reaches the leader, so nothing is written, and the members' median write time stays as it was.
func TestUnreachedLeaderHandsOverAfterDisksWereSlow(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	hidden, cl := c.Nodes[0], newClient(t, c)
	makeItLead := func() {
		c.Until("the hidden node leads", func() bool {
			servertest.Output(t, "cluster", "transfer", hidden.Name, "--admin-addr="+c.AwaitLeader().AdminAddr())
			return hidden.Status().Serving
		})
	}
	makeItLead()
	const slow = 1100 * time.Millisecond
	repairs := []func(){delaySyncs(t, c.Nodes[1], slow), delaySyncs(t, c.Nodes[2], slow)}
	for range 8 { // more writes than the median covers
		mustRelease(t, mustAcquire(t, cl, "key"))
	}
	for _, repair := range repairs {
		repair()
	}
	stopGracefully(hidden.Server)
	hidden.Start("CLUSTER_LISTEN="+net.JoinHostPort(hidden.Host, "5291"), "LISTEN_ADDR="+net.JoinHostPort(hidden.Host, "5226"),
		"CLUSTER_ADVERTISE_CLIENT="+hidden.ClientAddr())
	makeItLead()
	c.Until("the hidden node gives up leadership", func() bool { return !hidden.Status().Serving })
}
