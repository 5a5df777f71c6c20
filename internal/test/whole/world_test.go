//go:build linux && portable

package whole

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/internal/test/chaos/history"
	"ticketing.example/internal/test/simnet"
	"ticketing.example/loop/socket"
)

// runTime is for how long faults strike.
const runTime = 300 * sec

// realTimeLimit ends a run that spins, which stops virtual time. A sound run takes about a second.
const realTimeLimit = 3 * time.Minute

// world is one run.
type world struct {
	mix
	t       *testing.T
	dir     string
	began   time.Time
	net     *simnet.Network
	members []*node
	callers []*caller
	events  events
	access  accessFile
	running sync.WaitGroup // all goroutines of nodes
	asking  atomic.Int64   // callers that may be in a queue
	names   atomic.Uint64  // counter for keys that are used once
	kept    chan struct{}  // takes an item while a fault waits for a confirmed keep

	leastSync atomic.Int64 // time.Duration: added to each sync

	mu          sync.Mutex
	random      *rand.Rand
	claims      []*claim
	outages     []*outage
	finalChecks []func() // checks that need to know all outages
	struck      int
	crashed     history.Instant // a single node, last
	dropped     history.Instant // when a connection was last dropped
}

// events is the trace of a run.
type events struct {
	mu   sync.Mutex
	text strings.Builder
}

func (e *events) Write(b []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.text.Write(b)
}

func (e *events) String() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.text.String()
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) intn(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.random.IntN(n)
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(1 + w.intn(int(d))) }
func (w *world) now() history.Instant               { return w.at(time.Now()) }
func (w *world) at(t time.Time) history.Instant     { return history.Instant(t.Sub(w.began)) }
func pick[T any](w *world, all ...T) T              { return all[w.intn(len(all))] }

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func (w *world) trace(format string, args ...any) {
	fmt.Fprintf(&w.events, "%.3f %s\n", time.Since(w.began).Seconds(), fmt.Sprintf(format, args...))
}

func (w *world) wrong(format string, args ...any) {
	w.trace("WRONG: "+format, args...)
	w.t.Errorf("WRONG: "+format, args...)
}

// logger writes to the trace.
func (w *world) logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(&w.events, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.String("at", fmt.Sprintf("%.3f %s", time.Since(w.began).Seconds(), name))
		}
		return a
	}}))
}

// run starts the nodes of a mix, and calls f. Runs must not overlap, because the socket layer has one network.
func run(t *testing.T, seed uint64, m mix, f func(*world)) *world {
	dir, err := os.MkdirTemp("/dev/shm", "whole") // syncs take virtual time alone
	if err != nil {
		dir = t.TempDir()
	}
	defer os.RemoveAll(dir)
	w := &world{mix: m, dir: dir, random: rand.New(rand.NewPCG(seed, 2))}
	defer func() {
		if t.Failed() {
			t.Logf("%+v\n%s", m, &w.events)
		}
	}()
	defer time.AfterFunc(realTimeLimit, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("%s is not over after %v of real time\n%+v\n%s", t.Name(), realTimeLimit, m, &w.events))
	}).Stop()
	synctest.Test(t, func(t *testing.T) {
		w.t, w.began, w.net, w.kept = t, time.Now(), simnet.New(seed), make(chan struct{})
		socket.ListenTCP = w.net.Listen
		w.start()
		defer w.end()
		f(w)
	})
	return w
}

func (w *world) start() {
	w.writeAccess()
	for id := range w.nodes {
		w.members = append(w.members, &node{w: w, id: uint64(id + 1), host: netip.AddrFrom4([4]byte{10, 0, 0, byte(id + 1)})})
	}
	for _, n := range w.members {
		n.start()
	}
	w.awaitLeader()
}

// end leaves no goroutine, and judges the run.
func (w *world) end() {
	for _, c := range w.callers {
		c.Close()
	}
	for _, n := range w.members {
		n.crash()
	}
	w.running.Wait()
	time.Sleep(200 * sec) // the timers of the network
	w.judge()
}

// live has the callers of the mix work while its faults strike. Afterwards all counts must return to zero.
func (w *world) live() {
	ctx, stop := context.WithCancel(context.Background())
	var callers sync.WaitGroup
	w.startCallers(ctx, &callers)
	for time.Since(w.began) < runTime {
		w.strike()
	}
	stop()
	callers.Wait()

	time.Sleep(simnet.ServerTimeout + 15*sec)
	w.wantUnused("waiters", "acquires_in_flight", "releases_in_flight")
	for _, c := range w.callers {
		w.wantIdle(c)
		c.Close()
	}
	time.Sleep(sec)
	w.awaitExpiries()
	w.wantUnused("keys")
	w.wantAllConnections()
	if len(w.claims) == 0 {
		w.wrong("nothing was granted")
	}
}

// leader returns the process that serves, or nil.
func (w *world) leader() (leader *process) {
	for _, n := range w.members {
		if p := n.process.Load(); p != nil && (w.nodes == 1 || p.srv.Leading() != 0 && (leader == nil || p.term.Load() > leader.term.Load())) {
			leader = p
		}
	}
	return leader
}

func (w *world) awaitLeader() *process {
	for range 1000 {
		if p := w.leader(); p != nil {
			return p
		}
		time.Sleep(20 * ms)
	}
	panic("no leader:\n" + w.events.String())
}

// used returns the leader's use of a limit of protocol §7.
func (w *world) used(name string) int {
	for _, g := range w.awaitLeader().srv.Snapshot(context.Background(), 0).Gauges {
		if g.Name == name {
			return g.Used
		}
	}
	panic("no gauge " + name)
}

// awaitExpiries waits until no key is active, but no longer than the longest lease, keep and pause.
func (w *world) awaitExpiries() {
	for end := time.Now().Add(longestKeep + 250*sec); w.used("keys") > 0 && time.Now().Before(end); {
		time.Sleep(10 * sec)
	}
}

// wantUnused checks counts that must be back at zero, on all nodes, and those of the quotas with them.
func (w *world) wantUnused(names ...string) {
	for _, n := range w.members {
		snapshot := n.process.Load().srv.Snapshot(context.Background(), 0)
		for _, g := range snapshot.Gauges {
			if slices.Contains(names, g.Name) && g.Used != 0 {
				w.wrong("%d %s are left on n%d", g.Used, g.Name, n.id)
			}
		}
		for _, q := range snapshot.Quotas.All() {
			if q.Waiters.Used() != 0 || slices.Contains(names, "keys") && q.Holds.Used() != 0 {
				w.wrong("the quota of %s on n%d counts %d holds and %d waiters", q.Prefix, n.id, q.Holds.Used(), q.Waiters.Used())
			}
		}
	}
}

func (w *world) wantIdle(c *caller) {
	if s := c.Stats(); s.InFlight+s.Queued+s.CompensationsQueued != 0 {
		w.wrong("a client without callers has %+v", s)
	}
}

// wantAllConnections checks that no closed connection still counts, for the server or for its user.
func (w *world) wantAllConnections() {
	gateways := 0
	if w.http {
		gateways = w.nodes
	}
	if open := w.used("connections"); open > gateways {
		w.wrong("%d connections are left", open)
	}
	for i := range min(w.connections, 3) {
		c := w.newCaller(fmt.Sprint("last", i), tightUser)
		if _, err := c.Inspect(context.Background(), "own/last"); err != nil {
			w.wrong("connection %d of %d is not served: %v", i+1, w.connections, err)
		}
	}
}

// wantNoGhosts fails if the server has more waiters than there are callers, for two seconds.
func (w *world) wantNoGhosts() {
	for range 10 {
		if w.mayHaveDropped(simnet.ServerTimeout) || w.used("waiters") <= int(w.asking.Load()) {
			return
		}
		time.Sleep(200 * ms)
	}
	w.wrong("%d waiters for %d callers: one that has gone is still queued", w.used("waiters"), w.asking.Load())
}
