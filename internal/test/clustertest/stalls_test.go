package clustertest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// eachLoad runs f on a cluster whose client locks and unlocks a key, with and without pauses.
func eachLoad(b *testing.B, f func(b *testing.B, c *servertest.Cluster)) {
	if servertest.SmokeRun() {
		b.Skip("one round takes seconds")
	}
	for _, pause := range []time.Duration{time.Millisecond, time.Second} {
		b.Run(fmt.Sprint("pause=", pause), func(b *testing.B) {
			c := servertest.NewCluster(b, 3)
			c.StartAll()
			cl, err := client.New(client.Config{Addrs: c.ClientAddrs()})
			if err != nil {
				b.Fatal(err)
			}
			defer cl.Close()
			var load sync.WaitGroup
			defer load.Wait()
			ctx, stop := context.WithCancel(b.Context())
			defer stop()
			load.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					if ticket, err := cl.Acquire(ctx, fmt.Sprint("key", i), 0); err == nil {
						_ = ticket.Release(ctx)
					}
					time.Sleep(pause)
				}
			})
			f(b, c)
		})
	}
}

// BenchmarkStallingDisks counts the elections while each disk stalls for 1.5 s every 6 s, at
// different times. The target is at most one. Use -benchtime 6x: an iteration is 6 s.
func BenchmarkStallingDisks(b *testing.B) {
	eachLoad(b, func(b *testing.B, c *servertest.Cluster) {
		term := c.AwaitLeader().Status().Term
		for b.Loop() {
			for _, n := range c.Nodes {
				next := time.After(2 * time.Second)
				end, err := n.SlowDisk(time.Minute)
				need.Require(b, err)
				time.Sleep(1500 * time.Millisecond)
				end()
				<-next
			}
		}
		elections := c.AwaitLeader().Status().Term - term
		if b.ReportMetric(float64(elections), "elections"); elections > 1 {
			b.Errorf("%d elections", elections)
		}
	})
}

// BenchmarkSlowLeader measures the longest acquire while the leader's disk alone is slow. The target is 0.3 s.
// Use -benchtime 3x: an iteration is 6 s.
func BenchmarkSlowLeader(b *testing.B) {
	for _, sync := range []time.Duration{400 * time.Millisecond, 700 * time.Millisecond, 2 * time.Second} {
		b.Run(fmt.Sprint("sync=", sync), func(b *testing.B) {
			eachLoad(b, func(b *testing.B, c *servertest.Cluster) {
				cl := dial(b, c)
				var longest time.Duration
				for b.Loop() {
					end := slowDisk(b, c.AwaitLeader(), sync)
					for until := time.Now().Add(6 * time.Second); time.Now().Before(until); time.Sleep(20 * time.Millisecond) {
						began := time.Now()
						if err := cl.Do(b.Context(), "timed", 0, func(context.Context, *client.Ticket) error { return nil }); err != nil {
							b.Error(err)
						}
						longest = max(longest, time.Since(began))
					}
					end()
				}
				if b.ReportMetric(longest.Seconds(), "s-longest"); longest > 300*time.Millisecond {
					b.Errorf("an acquire and its release took %v", longest)
				}
			})
		})
	}
}
