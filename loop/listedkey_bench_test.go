package loop

import (
	"encoding/binary"
	"runtime"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/config/keygroup"
	"ticketing.example/server/history"
)

// BenchmarkListedKey is what a loop does for a client that takes one key in a tight loop, while the key is an entry
// of KEY_GROUPS and the history is on. A turn serves 16 pairs of an acquire and its release, so that the cost
// of the turn itself hides little.
func BenchmarkListedKey(b *testing.B) {
	const key, pairs = "nightly-report", 16
	groups := keygroup.NewTable(keygroup.Group{Prefix: key, OverdueAfter: 45 * time.Minute})
	srv := startServer(b, func(c *Config) {
		c.Loops, c.Groups = 1, groups
		c.Observer = history.New(history.Config{Loops: 1, Groups: groups}, time.Now())
	})
	dial(b, srv)
	acquire := codec.AppendAcquire(nil, 1, 0, 250, key)
	pair := codec.AppendRelease(acquire, 0, key)
	l, done := srv.loops[0], make(chan struct{})
	l.do(func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		s, token := l.slots[0].session, srv.budgets.Tokens.Last()
		in := l.in.buf[l.in.read : l.in.read+pairs*len(pair)]
		b.ReportAllocs()
		before := threadCPU(b)
		for b.Loop() {
			for at := 0; at < len(in); at += len(pair) {
				token++
				copy(in[at:], pair)
				binary.BigEndian.PutUint64(in[at+len(acquire)+1:], token)
			}
			l.now = srv.clock()
			l.consumeInput(s, in)
			l.freeOutput(&s.out)
			l.finish()
		}
		b.ReportMetric(float64(threadCPU(b)-before)/float64(b.N*pairs), "cpu-ns/pair")
		if got := l.shard.Counters().Released; got != uint64(b.N*pairs) {
			b.Errorf("%d keys were released in %d turns", got, b.N)
		}
	})
	<-done
}
