package clustertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// With syncs of 1 to 4 ms, a leader alternates between inline and background writes (cluster/clouddisk_test.go). No
// crash in the middle of them loses a lock whose grant a client has seen.
func TestCrashesOnCloudDisksLoseNoLock(t *testing.T) {
	need.Slow(t)
	need.Tool(t, "strace")
	t.Parallel()
	for delay := time.Millisecond; delay <= 4*time.Millisecond; delay += time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			c := newCloudCluster(t, delay)
			c.wantLocksSurvive("the leader is killed", (*servertest.Node).Kill)
			c.wantLocksSurvive("the leader loses power", func(leader *servertest.Node) { c.cutPower(leader) })
			for i, absent := range c.Nodes { // any quorum must have the locks
				c.wantLocksSurvive("all lose power, and "+absent.Name+" stays down", func(*servertest.Node) {
					c.cutPower(c.Nodes...)
					c.start(slices.Concat(c.Nodes[:i], c.Nodes[i+1:])...)
				})
			}
		})
	}
}

// cloudCluster is three nodes behind relays, each with delayed syncs on a volume of its own.
type cloudCluster struct {
	*servertest.Cluster
	t       *testing.T
	volumes map[*servertest.Node]*servertest.Volume
	listen  map[*servertest.Node]string // the settings from delayPeerPort
}

func newCloudCluster(t *testing.T, syncDelay time.Duration) *cloudCluster {
	c := &cloudCluster{
		Cluster: servertest.NewCluster(t, 3), t: t,
		volumes: map[*servertest.Node]*servertest.Volume{}, listen: map[*servertest.Node]string{},
	}
	c.SyncDelay = syncDelay
	for _, n := range c.Nodes {
		c.volumes[n] = newLoopVolume(t, servertest.Ext4)
		c.listen[n] = delayPeerPort(t, n, time.Millisecond)
		n.Data = c.volumes[n].Dir + "/data"
	}
	return c
}

// start starts those of the nodes that are down.
func (c *cloudCluster) start(nodes ...*servertest.Node) {
	for _, n := range nodes {
		if !n.Running() {
			n.Start(c.listen[n])
		}
	}
}

// cutPower kills the nodes at the same time, and discards what they have not synced.
func (c *cloudCluster) cutPower(nodes ...*servertest.Node) {
	for _, n := range nodes {
		mustSucceed(c.t, n.Process.Signal(syscall.SIGKILL))
	}
	for _, n := range nodes {
		n.Kill()
		mustSucceed(c.t, c.volumes[n].CutPower())
	}
}

// wantLocksSurvive calls crash under load, and requires each granted lock to be held afterwards. crash must leave a quorum running.
func (c *cloudCluster) wantLocksSurvive(what string, crash func(leader *servertest.Node)) {
	c.start(c.Nodes...)
	leader := c.AwaitLeader()
	load := startLockCollector(c.t, c.Cluster)
	defer load.stop()
	for range 50 { // the crash follows a grant at once
		select {
		case <-load.granted:
		case <-time.After(servertest.Timeout):
			c.t.Fatal("no lock is granted")
		}
	}
	crash(leader)
	load.stop()
	c.t.Logf("%s: %d locks", what, len(load.keys))
	observer := newClient(c.t, c.Cluster)
	for _, key := range load.keys {
		c.Until("a leader answers", func() bool {
			info, err := observer.Inspect(c.t.Context(), key)
			if err == nil && info.Holders == 0 {
				c.t.Fatalf("%s: the lock %s is lost", what, key)
			}
			return err == nil
		})
	}
}

// lockCollector acquires new keys, and releases none. Its callers pause at random, so some commits overlap and some do not.
type lockCollector struct {
	granted chan struct{} // signals a grant, if someone is receiving
	stop    func()

	mu   sync.Mutex
	keys []string // complete after stop
}

func startLockCollector(t *testing.T, c *servertest.Cluster) *lockCollector {
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	l := &lockCollector{granted: make(chan struct{}), stop: func() { cancel(); callers.Wait() }}
	locks := newClient(t, c)
	for range 4 {
		callers.Go(func() {
			for ctx.Err() == nil {
				l.acquire(ctx, locks)
				time.Sleep(rand.N(6 * c.SyncDelay))
			}
		})
	}
	return l
}

func (l *lockCollector) acquire(ctx context.Context, locks *client.Client) {
	key := fmt.Sprintf("%016x", rand.Uint64())
	_, err := locks.Acquire(ctx, key, 0, client.Lease(250*time.Second))
	if err != nil {
		return // only a confirmed lock must survive
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys = append(l.keys, key)
	select {
	case l.granted <- struct{}{}:
	default:
	}
}
