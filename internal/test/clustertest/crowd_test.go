package clustertest

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// BenchmarkFailoverOfACrowd kills the leader of 8,000 TLS clients that each extend a lease of 30 s.
// It reports when the last was granted a new key, and how many leases were lost.
// Of followers with equal logs, the next name wins. The number of connections shows whether clients tried it first.
func BenchmarkFailoverOfACrowd(b *testing.B) {
	b.Run("in the order of names", func(b *testing.B) { failOverCrowd(b, false) })
	b.Run("in reverse order", func(b *testing.B) { failOverCrowd(b, true) })
}

func failOverCrowd(b *testing.B, reversed bool) {
	crowd, lease := 8000, 30*time.Second
	if servertest.SmokeRun() {
		crowd, lease = 20, 3*time.Second
	}
	ca := servertest.NewAuthority(b)
	cert := ca.Issue("server")
	c := servertest.NewCluster(b, 3, "MAX_CONNECTIONS=8192", "MAX_HOLD=1h", "TLS_CERT_FILE="+cert.CertFile, "TLS_KEY_FILE="+cert.KeyFile)
	c.StartAll()
	addrs := c.ClientAddrs() // as cluster prepare writes them
	if reversed {
		slices.Reverse(addrs)
	}
	clients, tickets := make([]*client.Client, crowd), make([]*client.Ticket, crowd)
	for i := range clients {
		var err error
		if clients[i], err = client.New(client.Config{Addrs: addrs, TLS: &tls.Config{RootCAs: ca.Pool, ServerName: "127.0.0.1"}}); err != nil {
			b.Fatal(err)
		}
		defer clients[i].Close()
		if tickets[i], err = clients[i].Acquire(b.Context(), fmt.Sprint("held-", i), 0, client.Lease(lease), client.AutoExtend()); err != nil {
			b.Fatalf("client %d: %v", i, err)
		}
	}
	leader := c.Settled()
	accepted := func() (sum float64) {
		for _, n := range c.Nodes {
			if n != leader {
				sum += n.Metrics()["ticketing_connections_accepted_total"]
			}
		}
		return sum
	}
	before := accepted()
	b.ResetTimer()
	leader.Kill()
	killed := time.Now()
	ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
	defer cancel()
	var served sync.WaitGroup
	var retries atomic.Int64
	for i, one := range clients {
		served.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
				if _, err := one.Acquire(ctx, fmt.Sprint("new-", i), 0, client.Wait(time.Minute), client.Lease(250*time.Second)); err == nil {
					return
				}
				retries.Add(1)
			}
		})
	}
	if served.Wait(); ctx.Err() != nil {
		b.Error("not all clients are served again")
	}
	b.ReportMetric(time.Since(killed).Seconds(), "served-after-s")
	b.ReportMetric(float64(retries.Load()), "retries")
	b.ReportMetric(accepted()-before, "connections")
	time.Sleep(time.Until(killed.Add(lease)))
	lost := 0.0
	for _, ticket := range tickets {
		if !ticket.Held() {
			lost++
		}
	}
	b.ReportMetric(lost, "leases-lost")
}
