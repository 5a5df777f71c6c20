package loop

import (
	"encoding/binary"
	"fmt"
	"io"
	"runtime"
	"testing"

	"github.com/valyala/bytebufferpool"

	"ticketing.example/codec"
	"ticketing.example/internal/base/invariants"
	"ticketing.example/internal/test/need"
)

// Steady state allocates nothing, neither on one loop nor between two. The
// client shares the process and allocates nothing either.
func TestSteadyStateAllocatesNothing(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	for _, loops := range []int{1, 2} {
		t.Run(fmt.Sprint(loops), func(t *testing.T) {
			srv := startServer(t, func(c *Config) { c.Loops = loops })
			d := dialLoadClient(t, srv, 64)
			if n := steadyStateAllocs(func() { d.acquireAndReleaseAll(t) }) / 64; n > 0.01 {
				t.Errorf("%.3f allocations a pair", n)
			}
		})
	}
}

// A client with many requests in flight causes no allocations, even if most buffers of the process are small.
// bytebufferpool would drop its buffer, because that is larger than most.
func TestFewLargeOutputsAllocateNothing(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	for range 100_000 { // the pool recalibrates its size limit after 42,000 uses
		b := bytebufferpool.Get()
		b.B = append(b.B, 'R')
		bytebufferpool.Put(b)
	}
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	d := dialLoadClient(t, srv, 64)
	if n := steadyStateAllocs(func() { d.acquireAndReleaseAll(t) }); n > 0.5 {
		t.Errorf("%.2f allocations for 64 pairs", n)
	}
}

// With TLS, only crypto/tls allocates: once or twice for each record that either side reads.
func TestTLSSteadyStateAllocations(t *testing.T) {
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	srv := startServer(t, func(c *Config) { c.Loops, c.TLS = 1, newServerTLS(t) })
	d := newLoadClient(dial(t, srv).Conn, 64)
	// Four records: 64 requests in each of two, and their answers.
	if n := steadyStateAllocs(func() { d.acquireAndReleaseAll(t) }); n > 8.5 {
		t.Errorf("%.2f allocations for 64 pairs", n)
	}
}

// A waiter that parks, is handed the key over and hands it on allocates nothing.
func TestHandOverAllocatesNothing(t *testing.T) {
	need.Slow(t)
	if invariants.Race {
		t.Skip("the race detector allocates")
	}
	for _, loops := range []int{1, 2} {
		t.Run(fmt.Sprint(loops), func(t *testing.T) {
			srv := startServer(t, func(c *Config) { c.Loops = loops })
			a, b := dialLoadClient(t, srv, 1), dialLoadClient(t, srv, 1)
			key := []byte("one-key")
			var token uint64
			read := func(d *loadClient, op byte, n int) []byte {
				if _, err := io.ReadFull(d.c, d.in[:n]); err != nil || d.in[0] != op {
					t.Fatalf("%c, %v; want %c", d.in[0], err, op)
				}
				return d.in[:n]
			}
			grant := func(d *loadClient) { token = binary.BigEndian.Uint64(read(d, 'A', 17+len(key)+1)[1:]) }
			send := func(d *loadClient, frame []byte) {
				d.out = frame
				if _, err := d.c.Write(frame); err != nil {
					t.Fatal(err)
				}
			}
			send(a, codec.AppendAcquire(a.out[:0], 1, 255, 30, key))
			grant(a)
			round := func() {
				for _, d := range []*[2]*loadClient{{a, b}, {b, a}} {
					send(d[1], codec.AppendAcquire(d[1].out[:0], 1, 255, 30, key))
					for srv.budgets.Waiters.Used() == 0 {
						runtime.Gosched()
					}
					send(d[0], codec.AppendRelease(d[0].out[:0], token, key))
					read(d[0], 'R', 9+len(key)+1)
					grant(d[1])
				}
			}
			if n := steadyStateAllocs(round) / 2; n > 0.02 {
				t.Errorf("%.3f allocations a hand-over", n)
			}
		})
	}
}

func BenchmarkPairs(b *testing.B) {
	for _, loops := range []int{1, 2} {
		for _, depth := range []int{1, 16, 64} {
			b.Run(fmt.Sprintf("loops=%d/depth=%d", loops, depth), func(b *testing.B) {
				srv := startServer(b, func(c *Config) { c.Loops = loops })
				d := dialLoadClient(b, srv, depth)
				b.ReportAllocs()
				for b.Loop() {
					d.acquireAndReleaseAll(b)
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*depth), "ns/pair")
			})
		}
	}
}
