package clustertest

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// wantSmoothRollingRestart restarts the current leader under load, once with each of the programs. That is the hardest
// order. At least one leader must transfer leadership as it stops. If all do and there is no other election, no call
// may have an unknown outcome.
func wantSmoothRollingRestart(t *testing.T, c *servertest.Cluster, programs ...string) {
	t.Helper()
	cl := newClient(t, c)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	term := c.AwaitLeader().Status().Term
	var w loadWorker
	var running sync.WaitGroup
	for i := range 4 {
		running.Go(func() {
			if err := w.run(ctx, cl, fmt.Sprint("key", i%3)); err != nil {
				t.Error(err)
			}
		})
	}
	transfers := 0
	for _, program := range programs {
		n := c.AwaitLeader()
		granted := w.granted.Load()
		c.Until("there is load", func() bool { return w.granted.Load() > granted+20 || t.Failed() })
		n.Signal(syscall.SIGTERM)
		if log := n.Exits(0); strings.Contains(log, "leadership transferred") {
			transfers++
		}
		startWithProgram(t, n, program)
	}
	granted := w.granted.Load()
	c.Until("it goes on", func() bool { return w.granted.Load() > granted+20 || t.Failed() })
	stop()
	running.Wait()
	planned := c.AwaitLeader().Status().Term == term+uint64(len(programs)) && transfers == len(programs)
	t.Logf("%d grants, %d refused, %d indeterminate; leadership transferred %d times", w.granted.Load(), w.refused.Load(), w.unknown.Load(), transfers)
	if planned && w.unknown.Load() != 0 {
		t.Errorf("the lead moved as planned, and %d answers did not come", w.unknown.Load())
	}
	if transfers == 0 {
		t.Error("no node handed the lead over")
	}
}

// The leader is restarted three times under load. It transfers leadership as it stops, so no call has an unknown outcome.
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	program := servertest.Program(t)
	wantSmoothRollingRestart(t, startCluster(t, 3), program, program, program)
}

// A cluster of the previous release is upgraded under load. It goes back, both half way and at the end.
func TestUpgradeAndBack(t *testing.T) {
	previous, present := os.Getenv(previousProgramEnv), servertest.Program(t)
	if previous == "" {
		t.Skip("no previous release was built; run: make upgrade")
	}
	c := servertest.NewCluster(t, 3, "MAX_HOLD=24h") // the releases differ in its default
	for _, n := range c.Nodes {
		startWithProgram(t, n, previous)
	}
	c.AwaitLeader()
	rollTo := func(program string, nodes ...*servertest.Node) {
		for _, n := range nodes {
			for n.Cmd.Path != program {
				c.Run("transfer", n.Name)
				wantSmoothRollingRestart(t, c, program)
			}
		}
	}
	for i, nodes := range [][]*servertest.Node{c.Nodes[:2], c.Nodes} {
		for k, program := range []string{present, previous} {
			acquireSpecialHolds(t, c.AwaitLeader().Server, fmt.Sprint(i, "-", k))
			want := listSpecialHolds(t, c.AwaitLeader().Server)
			rollTo(program, nodes...)
			if got := listSpecialHolds(t, c.AwaitLeader().Server); got != want {
				t.Fatalf("after %d nodes have changed to %s, the holds are\n%swant\n%s", len(nodes), program, got, want)
			}
		}
	}
}

// A node of either release gets its first snapshot from a leader of the other.
func TestUpgradeAndBackByReplacement(t *testing.T) {
	previous, present := os.Getenv(previousProgramEnv), servertest.Program(t)
	if previous == "" {
		t.Skip("no previous release was built; run: make upgrade")
	}
	for _, programs := range [][2]string{{previous, present}, {present, previous}} {
		c := servertest.NewCluster(t, 1)
		first, second := c.Nodes[0], c.Add()
		startWithProgram(t, first, programs[0])
		c.AwaitLeader()
		c.Run("add", second.Name, "--peer="+second.PeerAddr(), "--client="+second.ClientAddr())
		c.Settings = []string{"CLUSTER_JOIN=true", "CLUSTER_PEERS=" + servertest.Peers(&first.Member, &second.Member)}
		startWithProgram(t, second, programs[1])
		c.Until("it votes", func() bool { return strings.Join(second.Members(), " ") == "n1 n2" })
		mustAcquire(t, newClient(t, c), "key")
	}
}

// loadWorker counts the outcomes of the calls that run makes.
type loadWorker struct {
	granted, refused, unknown atomic.Int64
}

// run acquires and releases a key until ctx is done. It returns an error if a token does not increase, or a release is
// refused.
func (w *loadWorker) run(ctx context.Context, cl *client.Client, key string) error {
	before := uint64(0)
	for ctx.Err() == nil {
		ticket, err := cl.Acquire(ctx, key, 0, client.Wait(20*time.Second), client.Lease(30*time.Second))
		switch client.ClassOf(err) {
		case client.ClassNone:
		case client.ClassIndeterminate:
			if ctx.Err() == nil {
				w.unknown.Add(1)
			}
			continue
		default:
			w.refused.Add(1)
			continue
		}
		if ticket.Token() <= before {
			return fmt.Errorf("%s: token %d after %d", key, ticket.Token(), before)
		}
		before = ticket.Token()
		w.granted.Add(1)
		switch err := ticket.Release(context.WithoutCancel(ctx)); client.ClassOf(err) {
		case client.ClassNone:
		case client.ClassIndeterminate:
			w.unknown.Add(1)
		default: // not held: within 30 s no other client can have released it
			return fmt.Errorf("%s: release: %w", key, err)
		}
	}
	return nil
}
