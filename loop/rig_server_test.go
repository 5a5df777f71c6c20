package loop

import (
	"bytes"
	"context"
	"fmt"
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/lease"
	"ticketing.example/shard"
)

// This file has the helpers that start a server, control its loops and its clock, and wait for its state.

// startServer runs a server on a free port until the test ends, and checks that its drain leaves no session behind. The
// server has two loops. change may edit its configuration, or be nil.
func startServer(t testing.TB, change func(*Config)) *Server {
	t.Helper()
	cfg := Defaults()
	cfg.Loops, cfg.TLS = 2, defaultServerTLS
	cfg.Logger = slog.New(slog.NewTextHandler(testLogWriter{t}, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if change != nil {
		change(&cfg)
	}
	srv, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Serve: %v", err)
		}
		if n := srv.live.Load(); n != 0 {
			t.Errorf("%d sessions left after the drain", n)
		}
		for _, l := range srv.loops { // else new connections would go to the wrong loop
			if n := l.assigned.Load(); n != 0 {
				t.Errorf("loop %d still counts %d connections", l.idx, n)
			}
		}
	})
	awaitTrue(t, "it serves", srv.Ready)
	return srv
}

// allowExtensions sets MAX_HOLD to one hour, which enables lease extensions.
func allowExtensions(cfg *Config) { cfg.MaxHold = time.Hour }

// enableV3 adds a listener for protocol 3.
func enableV3(c *Config) { c.V3Addr = "127.0.0.1:0" }

// moveLoopsOften configures four loops that move between threads every millisecond.
func moveLoopsOften(c *Config) { c.Loops, c.MinThreads, c.MoveEvery = 4, 1, time.Millisecond }

// newUnstartedLoops returns two loops that do not run, so the caller can use their methods directly.
func newUnstartedLoops(t testing.TB) (here, there *loop) {
	t.Helper()
	srv := &Server{
		cfg: Config{Loops: 2, MaxWaiters: 16}, budgets: shard.NewBudgets(1024, 1024), start: time.Now(), seed: maphash.MakeSeed(),
	}
	if err := srv.openLoops(); err != nil {
		t.Fatal(err)
	}
	for _, l := range srv.loops {
		l.slots = []slot{{}} // the session that asks has ended
	}
	t.Cleanup(srv.closeLoops)
	return srv.loops[0], srv.loops[1]
}

// forEachLoopCount runs f as a subtest for one loop and for three.
func forEachLoopCount(t *testing.T, f func(t *testing.T, loops int)) {
	for _, loops := range []int{1, 3} {
		t.Run(fmt.Sprint("loops=", loops), func(t *testing.T) { f(t, loops) })
	}
}

// forEachServerMode runs f on a single node, on a single node with one thread, and on a leader that commits at once;
// each with one loop and with three. All allow extensions and serve protocol 3.
func forEachServerMode(t *testing.T, f func(t *testing.T, srv *Server)) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		change := func(c *Config) { c.Loops, c.V3Addr = loops, "127.0.0.1:0"; allowExtensions(c) }
		t.Run("single", func(t *testing.T) { f(t, startServer(t, change)) })
		t.Run("one thread", func(t *testing.T) { f(t, startServer(t, func(c *Config) { change(c); c.MaxThreads = 1 })) })
		t.Run("leader", func(t *testing.T) {
			srv, log := startLeader(t, loops, change)
			log.confirmFromNowOn()
			f(t, srv)
		})
	})
}

// runOnLoop runs f on the loop and returns its result.
func runOnLoop[T any](l *loop, f func() T) T {
	c := make(chan T, 1)
	l.do(func() { c <- f() })
	return <-c
}

// stallLoop blocks a loop, and so its shard, until resume is called or the test ends.
func stallLoop(t testing.TB, l *loop) (resume func()) {
	t.Helper()
	return stallLoopAfter(t, l, func() {})
}

// stallLoopAfter is like stallLoop, but the loop calls first() before it blocks, in the same turn.
func stallLoopAfter(t testing.TB, l *loop, first func()) (resume func()) {
	t.Helper()
	entered, leave := make(chan struct{}), make(chan struct{})
	l.do(func() { first(); close(entered); <-leave })
	<-entered
	resume = sync.OnceFunc(func() { close(leave) })
	t.Cleanup(resume)
	return resume
}

// awaitLoopsIdle lets every loop run a few turns, so that messages between loops are handled. It does not wait for
// commits.
func awaitLoopsIdle(srv *Server) {
	for range 4 {
		for _, l := range srv.loops {
			runOnLoop(l, func() bool { return true })
		}
	}
}

// advanceClock moves the server's clock forward, and asks each loop to handle the deadlines that have passed and to set
// its alarm again. It does not wait for the loops.
func advanceClock(srv *Server, d time.Duration) {
	srv.clockOffset.Add(int64(d))
	for _, l := range srv.loops {
		l.do(func() { l.armed = lease.Never; l.expire() })
	}
}

// keysOnLoop returns n keys that belong to the shard of l.
func keysOnLoop(l *loop, n int) []string {
	var keys []string
	for i := 0; len(keys) < n; i++ {
		k := fmt.Sprint("key-", i)
		if dst, _ := l.srv.shardOf([]byte(k)); dst == l.idx {
			keys = append(keys, k)
		}
	}
	return keys
}

// keySetAcrossLoops returns three sorted keys that are spread over the loops, both joined as a set and as a slice.
func keySetAcrossLoops(srv *Server) (set string, keys []string) {
	for i := range 3 {
		keys = append(keys, keysOnLoop(srv.loops[i%len(srv.loops)], 3)[i])
	}
	slices.Sort(keys)
	return codec.JoinKeys(keys...), keys
}

// sessionsWaitingForLane returns the sessions of l that wait for the release lane. Call it on that loop.
func sessionsWaitingForLane(l *loop) (waiting []*session) {
	line := &l.srv.tenantlessBudget.queues[l.idx].sessions
	for i := range line.Len() {
		waiting = append(waiting, *line.At(i))
	}
	return waiting
}

// sessionsEndedBy returns how many sessions have ended for a reason.
func (s Snapshot) sessionsEndedBy(r EndReason) (n uint64) {
	for _, l := range s.Loops {
		n += l.Ended[r]
	}
	return n
}

// totalSessions returns how many sessions the loops have had, open or closed.
func (srv *Server) totalSessions() (n uint64) {
	for _, l := range srv.loops {
		n += runOnLoop(l, func() uint64 {
			n := uint64(l.sessions)
			for _, ended := range l.ended {
				n += ended
			}
			return n
		})
	}
	return n
}

// awaitTrue polls f until it returns true, and fails the test after replyTimeout. what describes the condition.
func awaitTrue(t testing.TB, what string, f func() bool) {
	t.Helper()
	for end := time.Now().Add(replyTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if f() {
			return
		}
	}
	t.Fatalf("did not come about: %s", what)
}

// awaitWaiters waits until the server has exactly n waiters.
func awaitWaiters(t testing.TB, srv *Server, n int) {
	t.Helper()
	awaitTrue(t, "the attempts wait", func() bool { return srv.budgets.Waiters.Used() == n })
}

// awaitNoPendingRequests waits until no request is in flight or queued for a key. It then checks that the key budget
// agrees with the shards.
func awaitNoPendingRequests(t testing.TB, srv *Server) {
	t.Helper()
	b := srv.budgets
	awaitTrue(t, "no acquire is in flight", func() bool { return b.Acquires.Used() == 0 })
	awaitTrue(t, "no release is in flight", func() bool { return b.Releases.Used() == 0 })
	awaitTrue(t, "no attempt waits", func() bool { return b.Waiters.Used() == 0 })
	keys := 0
	for _, l := range srv.loops {
		keys += runOnLoop(l, func() int { return l.shard.Keys() })
	}
	if b.Keys.Used() != keys {
		t.Fatalf("%d keys in the budget, %d in the shards", b.Keys.Used(), keys)
	}
}

// awaitNoKeys waits until no key is held or reserved, and no request is pending.
func awaitNoKeys(t testing.TB, srv *Server) {
	t.Helper()
	awaitTrue(t, "no key is held or reserved", func() bool { return srv.budgets.Keys.Used() == 0 })
	awaitNoPendingRequests(t, srv)
}

// awaitAllSessionsPaused waits until the server has paused the input of every session.
func awaitAllSessionsPaused(t *testing.T, srv *Server) {
	t.Helper()
	for _, l := range srv.loops {
		awaitTrue(t, "all sessions wait", func() bool {
			return runOnLoop(l, func() bool {
				for _, slot := range l.slots {
					if slot.session != nil && slot.session.inputWait == noWait {
						return false
					}
				}
				return true
			})
		})
	}
}

// testLogWriter sends the server's log to the test's output.
type testLogWriter struct{ t testing.TB }

func (w testLogWriter) Write(b []byte) (int, error) { w.t.Log(string(b)); return len(b), nil }

// logBuffer collects a server's log. It is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// text returns the log so far.
func (l *logBuffer) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
