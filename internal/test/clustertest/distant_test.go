package clustertest

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// BenchmarkDistantNodes measures a grant when relays delay the traffic between the nodes. The client is near the leader.
func BenchmarkDistantNodes(b *testing.B) {
	if servertest.SmokeRun() {
		b.Skip("it takes half a minute")
	}
	for _, roundTrip := range []time.Duration{70 * time.Millisecond, 150 * time.Millisecond, 300 * time.Millisecond} {
		b.Run(fmt.Sprint(roundTrip), func(b *testing.B) {
			c := servertest.NewCluster(b, 3)
			for _, n := range c.Nodes {
				l, err := net.Listen("tcp", n.PeerAddr())
				if err != nil {
					b.Fatal(err)
				}
				behind := net.JoinHostPort(n.Host, "5291")
				servertest.Relay(b, l, func(int) servertest.Route { return servertest.Route{Addr: behind, Delay: roundTrip / 2} })
				n.Start("CLUSTER_LISTEN=" + behind)
			}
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
