package loop

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"ticketing.example/codec"
	"ticketing.example/shard/holdlist"
)

// BenchmarkTurn is what a loop does for a client between its read and
// its write: 1, 16 or 64 requests, acquires and releases in turns.
// "listed" also keeps the list of holds. The floor beside it parses the same bytes, appends the same replies and
// does nothing else.
func BenchmarkTurn(b *testing.B) {
	for _, depth := range []int{1, 16, 64} {
		serve := func(b *testing.B, list *holdlist.List) {
			srv := startServer(b, func(c *Config) { c.Loops, c.FirstToken = 1, 1 })
			dial(b, srv)
			l, done := srv.loops[0], make(chan struct{})
			l.do(func() {
				defer close(done)
				l.shard.SetList(list)
				s := l.slots[0].session
				runTurns(b, depth, srv.budgets.Tokens.Last(), l.in.buf[l.in.read:], func(n int) {
					l.now = srv.clock()
					l.consumeInput(s, l.in.buf[l.in.read:l.in.read+n])
					l.freeOutput(&s.out)
					l.finish()
				})
				if got := l.shard.Counters().Released; got < uint64(b.N*depth) || l.shard.Counters().NotHeld > 0 {
					b.Errorf("%d keys were released in %d turns", got, b.N)
				}
			})
			<-done
		}
		b.Run(fmt.Sprintf("loop/%d", depth), func(b *testing.B) { serve(b, nil) })
		b.Run(fmt.Sprintf("listed/%d", depth), func(b *testing.B) {
			serve(b, holdlist.New(make([]byte, holdlist.MaxSize(1)), 1, func(int, int) error { return nil })[0])
		})
		b.Run(fmt.Sprintf("floor/%d", depth), func(b *testing.B) {
			var in [readBuffer]byte
			var out []byte
			var token uint64
			var r codec.Request
			runTurns(b, depth, 0, in[:], func(n int) {
				out = out[:0]
				for frames := in[:n]; len(frames) > 0; {
					size, _ := codec.ParseRequest(frames, &r)
					if r.Op == codec.OpAcquire {
						token++
						out = codec.AppendGranted(out, token, r.ID, r.Key)
					} else {
						out = codec.AppendReleased(out, r.ID, r.Key)
					}
					frames = frames[size:]
				}
			})
		})
	}
}

// runTurns puts requests into the buffer in and has turn serve them: first so many
// acquires, and then in turns as many of both. The first token is the one after last.
func runTurns(b *testing.B, depth int, last uint64, in []byte, turn func(n int)) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const batches, inFlight = 64, 16
	acquires, releases := make([][]byte, batches), make([][]byte, batches)
	for i := range acquires {
		for range depth {
			key := fmt.Sprintf("%016x-%07d", rand.Uint64(), i)
			acquires[i] = codec.AppendAcquire(acquires[i], rand.Uint64(), 0, 250, key)
			releases[i] = codec.AppendRelease(releases[i], 0, key)
		}
	}
	acquire := func(i int) {
		size := len(releases[i]) / depth
		for at := 1; at < len(releases[i]); at += size {
			last++
			binary.BigEndian.PutUint64(releases[i][at:], last)
		}
		turn(copy(in, acquires[i]))
	}
	for i := range inFlight {
		acquire(i)
	}
	b.ReportAllocs()
	b.ResetTimer()
	before := threadCPU(b)
	for at := 0; b.Loop(); at = (at + 1) % batches {
		turn(copy(in, releases[at]))
		acquire((at + inFlight) % batches)
	}
	b.ReportMetric(float64(threadCPU(b)-before)/float64(b.N*depth), "cpu-ns/pair")
}

// threadCPU is the processor time of this thread, in ns.
func threadCPU(b testing.TB) int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		b.Fatal(err)
	}
	return ts.Nano()
}
