package clustertest

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// startDistantCluster starts three nodes, with relays that delay the traffic between them.
func startDistantCluster(t testing.TB, roundTrip time.Duration) *servertest.Cluster {
	c := servertest.NewCluster(t, 3)
	for _, n := range c.Nodes {
		n.Start(delayPeerPort(t, n, roundTrip))
	}
	return c
}

// delayPeerPort starts a relay at a node's peer address, and returns the setting that puts the node behind it.
func delayPeerPort(t testing.TB, n *servertest.Node, roundTrip time.Duration) (setting string) {
	l, err := net.Listen("tcp", n.PeerAddr())
	if err != nil {
		t.Fatal(err)
	}
	behind := net.JoinHostPort(n.Host, "5291")
	servertest.Relay(t, l, func(int) servertest.Route { return servertest.Route{Addr: behind, Delay: roundTrip / 2} })
	return "CLUSTER_LISTEN=" + behind
}

// A follower's `cluster status` shows the leader's commit time, a long round trip, and its own lack of CPU.
func TestAFollowerShowsWhatIsSlow(t *testing.T) {
	t.Parallel()
	const roundTrip = 110 * time.Millisecond
	c := startDistantCluster(t, roundTrip)
	leader := c.AwaitLeader()
	follower := c.Follower(leader)
	statusContains := func(text string) bool {
		return strings.Contains(servertest.Run(t, 0, "cluster", "status", "--admin-addr="+follower.Admin), text)
	}
	c.Until("the follower knows the leader", func() bool { return statusContains("follows") })
	servertest.Run(t, 0, "bench", "--addr="+follower.ClientAddr(), "--ops=5", "--rate=10", "--warmup=0s")
	c.Until("it reports the leader's commits", func() bool { return statusContains("commit time: ") })
	c.Until("it reports the distance", func() bool { return statusContains("a round trip from") })
	metrics := leader.Metrics()
	for what, seconds := range map[string]float64{
		"a commit":     metrics["ticketing_cluster_commit_seconds_sum"] / max(1, metrics["ticketing_cluster_commit_seconds_count"]),
		"a round trip": metrics[`ticketing_cluster_member_round_trip_seconds{member="`+follower.Name+`"}`],
	} {
		if seconds < roundTrip.Seconds() {
			t.Errorf("%s takes %v s", what, seconds)
		}
	}
	c.Until("it notices that it gets no CPU", func() bool {
		follower.Signal(syscall.SIGSTOP)
		time.Sleep(300 * time.Millisecond)
		follower.Signal(syscall.SIGCONT)
		return statusContains(follower.Name + " is short of CPU")
	})
}

// BenchmarkDistantNodes measures a grant when relays delay the traffic between the nodes. The client is near the leader.
func BenchmarkDistantNodes(b *testing.B) {
	if servertest.SmokeRun() {
		b.Skip("it takes half a minute")
	}
	for _, roundTrip := range []time.Duration{70 * time.Millisecond, 150 * time.Millisecond, 300 * time.Millisecond} {
		b.Run(fmt.Sprint(roundTrip), func(b *testing.B) {
			c := startDistantCluster(b, roundTrip)
			locks, err := client.New(client.Config{Addrs: []string{c.AwaitLeader().ClientAddr()}})
			if err != nil {
				b.Fatal(err)
			}
			defer locks.Close()
			var took []time.Duration
			for b.Loop() {
				begun := time.Now()
				if _, err := locks.Acquire(b.Context(), fmt.Sprint(len(took)), 0); err != nil {
					b.Fatal(err)
				}
				took = append(took, time.Since(begun))
			}
			slices.Sort(took)
			b.ReportMetric(took[len(took)/2].Seconds()*1000, "median-ms")
		})
	}
}
