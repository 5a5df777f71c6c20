package loop

import (
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// longestStall returns the longest time between two turns of a loop that is always called, while f runs, in ms.
func longestStall(srv *Server, f func()) float64 {
	var done atomic.Bool
	var again func()
	longest, last, result := time.Duration(0), time.Now(), make(chan time.Duration)
	again = func() {
		if longest, last = max(longest, time.Since(last)), time.Now(); done.Load() {
			result <- longest
		} else {
			srv.loops[0].do(again)
		}
	}
	srv.loops[0].do(again)
	f()
	done.Store(true)
	return (<-result).Seconds() * 1000
}

// BenchmarkStall has each connection hold one key and wait for another. It reports the medians
// of the rounds.
func BenchmarkStall(b *testing.B) {
	for _, loops := range []int{1, 8} {
		b.Run(fmt.Sprint("loops=", loops), func(b *testing.B) { benchmarkStall(b, loops) })
	}
}

func benchmarkStall(b *testing.B, loops int) {
	connections := MaxConnectionsCap
	if servertest.SmokeRun() {
		connections = 200
	}
	stalls := map[string][]float64{}
	srv, log := startLeader(b, loops, func(c *Config) { c.MaxConnections, c.MaxThreads = MaxConnectionsCap, 1 })
	log.confirmAll()
	measure := func(what string, f func()) { stalls[what] = append(stalls[what], longestStall(srv, f)) }
	for epoch := uint64(1); b.Loop(); epoch++ {
		var peers []*peer
		var held []replica.Held
		for i := range connections {
			p, key := dial(b, srv), fmt.Sprint(epoch, "-", i)
			held = append(held, replica.Held{Key: key, Token: p.token(0, 250, key), Lease: time.Minute})
			p.do(codec.AppendAcquire(nil, 2, 255, 250, key))
			peers, p.r = append(peers, p), nil
		}
		wantWaiters(b, srv, connections)
		runtime.GC() // frees the clients' buffers
		measure("connections", func() { _, _ = srv.Connections(b.Context()) })
		measure("keys", func() { _ = srv.Locks(b.Context(), func(*Lock) {}) })
		measure("step-down", func() {
			srv.Depose(epoch, log.proposed("127.0.0.1:1"))
			eventually(b, "all are closed", func() bool { return srv.live.Load() == 0 })
		})
		measure("take-over", func() { lead(b, srv, epoch+1, srv.budgets.Tokens.Last(), held...) })
		for _, p := range peers {
			p.reset()
		}
	}
	for what, all := range stalls {
		b.ReportMetric(slices.Sorted(slices.Values(all))[len(all)/2], what+"-ms")
	}
}
