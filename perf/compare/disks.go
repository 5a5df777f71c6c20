package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// This file measures clusters whose disks are slow, stall or hang, under a light load at a fixed rate.

const (
	acquireInterval = 20 * time.Millisecond
	diskHolders     = 10
	shortestLease   = 10 * time.Second // of docs/guide/guarantees.md
	leasesLost      = "leases lost"
)

type diskDelay func(*servertest.Process) (end func(), err error)

func hangs(p *servertest.Process) (func(), error)  { return p.SlowDisk(servertest.Hang) }
func isSlow(p *servertest.Process) (func(), error) { return p.SlowDisk(700 * time.Millisecond) }
func stalls(p *servertest.Process) (func(), error) {
	return p.StallingDisk(2*time.Second, 5*time.Second)
}

type diskFault struct {
	title  string
	nodes  int
	faulty []int // 0 is the leader
	delay  diskDelay
	kill   bool // the leader is killed too
	quick  bool // a quick run includes it
}

// leavesLeaderAndQuorum reports whether the leader stays alive, and a quorum has sound disks.
func (f diskFault) leavesLeaderAndQuorum() bool { return !f.kill && 2*len(f.faulty) < f.nodes }

var diskFaults = []diskFault{
	{title: "the leader's disk hangs", nodes: 3, faulty: []int{0}, delay: hangs},
	{title: "the leader's disk is slow", nodes: 3, faulty: []int{0}, delay: isSlow},
	{title: "the leader's disk stalls", nodes: 3, faulty: []int{0}, delay: stalls, quick: true},
	{title: "a follower's disk hangs", nodes: 3, faulty: []int{1}, delay: hangs},
	{title: "five nodes: the leader's and a follower's hang", nodes: 5, faulty: []int{0, 1}, delay: hangs, quick: true},
	{title: "five nodes: the leader's and a follower's are slow", nodes: 5, faulty: []int{0, 1}, delay: isSlow},
	{title: "all disks are slow", nodes: 3, faulty: []int{0, 1, 2}, delay: isSlow},
	{title: "all disks hang", nodes: 3, faulty: []int{0, 1, 2}, delay: hangs},
	{title: "the leader is killed, and a follower's disk is slow", nodes: 3, faulty: []int{1}, delay: isSlow, kill: true},
}

// diskCluster is a cluster with its clients, which know all nodes, and their measurements.
type diskCluster struct {
	nodes []*process // the leader first
	pair  func(ctx context.Context, key string, granted func()) error
	// hold returns once it holds key with the shortest lease. lost reports whether the lock has been lost since.
	hold func(ctx context.Context, key string) (lost func() bool, err error)

	holders []func() bool

	mu        sync.Mutex
	grants    []time.Time // in order
	latencies *histogram
}

type diskSystem struct {
	title      string
	published  bool
	hasTargets bool
	start      func(r *rig, nodes int) (*diskCluster, error)
}

func measureDiskFaults(o *options, out *figures) error {
	if !o.isInstalled("strace") {
		return nil
	}
	systems := []diskSystem{{title: "Ticketing", published: true, hasTargets: true, start: ticketingForDisks(o.binary)}}
	if o.before != "" {
		systems = append(systems, diskSystem{title: "before", start: ticketingForDisks(o.before)})
	}
	if o.isInstalled("etcd") {
		systems = append(systems, diskSystem{title: "etcd", published: true, start: etcdForDisks})
	}
	for _, f := range diskFaults {
		if o.quick && !f.quick {
			continue
		}
		if err := o.withRig(func(r *rig) error { return f.measure(r, systems, out) }); err != nil {
			return fmt.Errorf("%s: %w", f.title, err)
		}
	}
	return nil
}

// measure injects the fault into one cluster of each system at the same time.
func (f diskFault) measure(r *rig, systems []diskSystem, out *figures) (err error) {
	clusters := make([]*diskCluster, len(systems))
	for i, s := range systems {
		if clusters[i], err = s.start(r, f.nodes); err != nil {
			return fmt.Errorf("%s: %w", s.title, err)
		}
	}
	length := 75 * r.duration // 15 s with the usual trial of 200 ms, which outlasts a lease
	ctx, cancel := context.WithTimeout(context.Background(), length+servertest.Timeout)
	defer cancel()
	for holder := range diskHolders {
		for _, c := range clusters {
			lost, err := c.hold(ctx, fmt.Sprint("held", holder))
			if err != nil {
				return err
			}
			c.holders = append(c.holders, lost)
		}
		time.Sleep(min(length, shortestLease) / 3 / diskHolders) // so that their renewals are spread evenly
	}
	if err := runConcurrently(len(clusters), func(i int) error {
		time.Sleep(acquireInterval * time.Duration(i) / time.Duration(len(clusters))) // so that the loads take turns
		return clusters[i].runUnderFault(ctx, f, length)
	}); err != nil {
		return err
	}
	for i, s := range systems {
		add := func(what string, value float64) *figure {
			if s.published {
				return out.cell(f.title, s.title+": "+what, spreadOf(value))
			}
			return out.note(f.title+", "+s.title+": "+what, spreadOf(value))
		}
		c := clusters[i]
		gap := add("longest gap, ms", 1000*c.longestGap().Seconds())
		add("p99, ms", quantile(c.latencies, .99)/1000)
		lost := add(leasesLost, float64(len(slices.DeleteFunc(c.holders, func(lost func() bool) bool { return !lost() }))))
		lost.isCount = true
		if s.hasTargets && f.leavesLeaderAndQuorum() {
			gap.atMost(300)
			lost.atMost(0)
		}
	}
	return nil
}

// runUnderFault applies the fault for the given time, and locks a new key at each interval. It returns when all are granted.
func (c *diskCluster) runUnderFault(ctx context.Context, f diskFault, length time.Duration) error {
	var ends []func()
	endFault := sync.OnceFunc(func() {
		for _, end := range ends {
			end()
		}
	})
	defer endFault()
	for _, i := range f.faulty {
		end, err := f.delay(c.nodes[i].Process)
		if err != nil {
			return err
		}
		ends = append(ends, end)
	}
	alive := c.nodes
	if f.kill {
		c.nodes[0].Kill()
		alive = alive[1:]
	}
	began := time.Now()
	c.grants, c.latencies = []time.Time{began}, newHistogram()
	var calls sync.WaitGroup
	for due := began; due.Sub(began) < length; due = due.Add(acquireInterval) {
		time.Sleep(time.Until(due))
		calls.Go(func() { c.lockOnce(ctx, due) })
	}
	endFault()
	calls.Wait()
	for _, p := range alive {
		if !p.Running() {
			return fmt.Errorf("%s has exited:\n%s", p.name, p.Log)
		}
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%s: an acquire still waits long after the fault", c.nodes[0].name)
	}
	return nil
}

// lockOnce records one grant, with its latency since it was due. After an error, it tries another key.
func (c *diskCluster) lockOnce(ctx context.Context, due time.Time) {
	granted := false
	for try := 0; !granted && ctx.Err() == nil; try++ {
		err := c.pair(ctx, fmt.Sprint(due.UnixNano(), "-", try), func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			granted, c.grants = true, append(c.grants, time.Now())
			record(c.latencies, int64(time.Since(due)))
		})
		if err != nil {
			time.Sleep(5 * acquireInterval)
		}
	}
}

func (c *diskCluster) longestGap() (longest time.Duration) {
	for i := 1; i < len(c.grants); i++ {
		longest = max(longest, c.grants[i].Sub(c.grants[i-1]))
	}
	return longest
}

func leaderFirst(nodes []*process, leader int) []*process {
	return slices.Concat(nodes[leader:], nodes[:leader])
}

func ticketingForDisks(binary string) func(*rig, int) (*diskCluster, error) {
	return func(r *rig, nodes int) (*diskCluster, error) {
		started, err := r.startNodes(nodes, binary, "MAX_HOLD=24h")
		if err != nil {
			return nil, err
		}
		locks, err := r.connect(client.Config{}, started.nodes...)
		c := &diskCluster{nodes: leaderFirst(started.nodes, slices.Index(started.nodes, started.leader))}
		c.pair = func(ctx context.Context, key string, granted func()) error {
			return locks.Hold(ctx, key, func(context.Context, *client.Ticket) error { granted(); return nil })
		}
		c.hold = func(ctx context.Context, key string) (func() bool, error) {
			// The holder has a client of its own, as an idle one does. The load's client would find a new leader sooner.
			own, err := r.connect(client.Config{}, started.nodes...)
			if err != nil {
				return nil, err
			}
			var lost atomic.Bool
			held := make(chan error, 2)
			go func() {
				held <- own.Hold(ctx, key, func(ctx context.Context, _ *client.Ticket) error {
					held <- nil
					<-ctx.Done()
					lost.Store(true)
					return nil
				}, client.Lease(shortestLease))
			}()
			return lost.Load, <-held
		}
		return c, err
	}
}

func etcdForDisks(r *rig, nodes int) (*diskCluster, error) {
	members, etcd, err := r.startEtcd(nodes)
	if err != nil {
		return nil, err
	}
	leader, err := etcdLeader(etcd, members)
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(etcd, concurrency.WithTTL(int(heldLease.Seconds())))
	c := &diskCluster{nodes: leaderFirst(members, leader)}
	c.pair = func(ctx context.Context, key string, granted func()) error {
		m := concurrency.NewMutex(session, key)
		if err := m.Lock(ctx); err != nil {
			return err
		}
		granted()
		return m.Unlock(ctx)
	}
	c.hold = func(ctx context.Context, key string) (func() bool, error) {
		own, err := concurrency.NewSession(etcd, concurrency.WithTTL(int(shortestLease.Seconds())))
		if err != nil {
			return nil, err
		}
		m := concurrency.NewMutex(own, key)
		return func() bool {
			select {
			case <-own.Done():
				return true
			default:
			}
			owns := false
			servertest.Until(func() bool { // an election can fail a request
				answer, err := etcd.Txn(ctx).If(m.IsOwner()).Commit()
				owns = err == nil && answer.Succeeded
				return err == nil
			})
			return !owns
		}, m.Lock(ctx)
	}
	return c, err
}
