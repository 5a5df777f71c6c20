package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// failoverCluster is a three-node cluster under test. lock acquires a key through a client that is given only
// the two followers' addresses.
type failoverCluster struct {
	leader *process
	leads  func() bool // reports whether leader still leads
	lock   func(ctx context.Context, key string) error

	lockAll func(ctx context.Context, keys []string) error // has the effect of lock for each key
}

// heldLease outlasts a trial, as does the session that etcd's client keeps alive.
const heldLease = 250 * time.Second

type failoverSystem struct {
	title        string
	start        func(*rig) (failoverCluster, error)
	targetMillis float64 // for the median; 0 for another project's server
}

// measureFailover measures each system without held locks, and with nearly as many as Ticketing allows.
func measureFailover(o *options, out *figures) error {
	systems := []failoverSystem{{title: "Ticketing", start: startTicketingCluster, targetMillis: 60}}
	if o.isInstalled("etcd") {
		systems = append(systems, failoverSystem{title: "etcd, default timeouts", start: etcdClusterStarter()},
			failoverSystem{title: "etcd, our timeouts", start: etcdClusterStarter("--heartbeat-interval=50", "--election-timeout=500")})
	}
	if err := measureKills(o, out, systems, 0); err != nil {
		return err
	}
	return measureKills(o, out, systems, o.size(55_000, 500))
}

// measureKills repeatedly starts a cluster with held locks, kills its leader, and measures the time to the next grant.
func measureKills(o *options, out *figures, systems []failoverSystem, held int) error {
	millis := make([][]float64, len(systems))
	for range o.size(7, 1) { // 1 in a quick run
		for i, s := range systems {
			took, err := s.trial(o, held)
			for retry := 0; errors.Is(err, errDisturbed) && retry < maxRepeats; retry++ {
				took, err = s.trial(o, held)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", s.title, err)
			}
			millis[i] = append(millis[i], 1000*took.Seconds())
		}
	}
	size := "empty"
	if held > 0 {
		size = humanize.Comma(int64(held)) + " locks"
	}
	for i, s := range systems {
		median := out.cell(s.title, size+": median, ms", spreadOf(millis[i]...))
		if s.targetMillis > 0 {
			median.atMost(s.targetMillis)
		}
		out.cell(s.title, size+": longest, ms", spreadOf(slices.Max(millis[i])))
	}
	return nil
}

// trial measures one failover of a new cluster. It fails with errDisturbed if the leader changes before the kill.
func (s failoverSystem) trial(o *options, held int) (took time.Duration, err error) {
	err = o.withRig(func(r *rig) error {
		v, err := s.start(r)
		if err == nil {
			err = v.fill(held)
		}
		if err == nil {
			took, err = v.killLeader(5 * o.duration)
		}
		return err
	})
	return took, err
}

// fill takes count locks, a multiple of 50, with keys of 24 bytes.
func (v failoverCluster) fill(count int) error {
	const callers, batch = 64, 50
	ctx, cancel := context.WithTimeout(context.Background(), heldLease/2)
	defer cancel()
	var filling sync.WaitGroup
	var lastKey atomic.Int64
	for caller := range callers {
		filling.Go(func() {
			for i := caller; i < count/batch && ctx.Err() == nil; {
				keys := make([]string, batch)
				for k := range keys {
					keys[k] = fmt.Sprintf("%024d", lastKey.Add(1))
				}
				err := v.lockAll(ctx, keys)
				if err == nil { // an election can fail a request
					i += callers
				}
			}
		})
	}
	filling.Wait()
	if ctx.Err() != nil {
		return fmt.Errorf("%d locks were not granted within %v", count, heldLease/2)
	}
	return nil
}

// killLeader kills the leader after the cluster has served for the given time, and returns the time to the
// next grant.
func (v failoverCluster) killLeader(serving time.Duration) (time.Duration, error) {
	if _, err := v.firstGrant("before"); err != nil {
		return 0, err
	}
	time.Sleep(serving)
	if !v.leads() {
		return 0, errDisturbed
	}
	killedAt := time.Now()
	v.leader.Kill()
	granted, err := v.firstGrant("after")
	return granted.Sub(killedAt), err
}

// firstGrant returns the time of the first grant. It requests a new key every 10 ms, so that a request lost
// with the dead leader does not add its timeout to the result.
func (v failoverCluster) firstGrant(prefix string) (time.Time, error) {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), servertest.Timeout)
	defer cancel()
	granted := make(chan time.Time, 1)
	for i := 0; ctx.Err() == nil; i++ {
		attempts.Go(func() {
			if v.lock(ctx, fmt.Sprint(prefix, i)) == nil {
				select {
				case granted <- time.Now():
				default:
				}
			}
		})
		select {
		case at := <-granted:
			return at, nil
		case <-time.After(10 * time.Millisecond):
		}
	}
	return time.Time{}, fmt.Errorf("no grant within %v %s the kill", servertest.Timeout, prefix)
}

// startTicketingCluster starts three nodes, and a client that is given only the followers' addresses.
func startTicketingCluster(r *rig) (failoverCluster, error) {
	c, err := r.startCluster(r.binary)
	if err != nil {
		return failoverCluster{}, err
	}
	leader := c.leader
	followers := slices.DeleteFunc(c.nodes, func(p *process) bool { return p == leader })
	locks, err := r.connect(client.Config{}, followers...)
	v := failoverCluster{leader: leader, leads: func() bool { return leader.gauge("cluster_leads") == 1 }}
	v.lock = func(ctx context.Context, key string) error {
		_, err := locks.Acquire(ctx, key, 0, client.Lease(heldLease))
		return err
	}
	v.lockAll = func(ctx context.Context, keys []string) error {
		for _, key := range keys {
			if err := v.lock(ctx, key); err != nil {
				return err
			}
		}
		return nil
	}
	return v, err
}

func etcdClusterStarter(flags ...string) func(*rig) (failoverCluster, error) {
	return func(r *rig) (failoverCluster, error) {
		members, c, err := r.startEtcd(3, flags...)
		if err != nil {
			return failoverCluster{}, err
		}
		leader, err := etcdLeader(c, members)
		if err != nil {
			return failoverCluster{}, err
		}
		c.SetEndpoints(slices.Delete(c.Endpoints(), leader, leader+1)...)
		var session *concurrency.Session
		servertest.Until(func() bool { session, err = concurrency.NewSession(c); return err == nil })
		v := failoverCluster{leader: members[leader], leads: func() bool { return isEtcdLeader(c, members[leader]) }}
		v.lock = func(ctx context.Context, key string) error { return concurrency.NewMutex(session, key).Lock(ctx) }
		v.lockAll = func(ctx context.Context, keys []string) error { return putMutexKeys(ctx, session, keys) }
		return v, err
	}
}

// putMutexKeys writes what a Mutex writes for each free key, but in one transaction, which fills a cluster sooner.
func putMutexKeys(ctx context.Context, session *concurrency.Session, keys []string) error {
	var puts []clientv3.Op
	for _, key := range keys {
		puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s/%x", key, session.Lease()), "", clientv3.WithLease(session.Lease())))
	}
	_, err := session.Client().Txn(ctx).Then(puts...).Commit()
	return err
}

// etcdLeader waits for a leader, and returns its index.
func etcdLeader(c *clientv3.Client, members []*process) (leader int, err error) {
	if !servertest.Until(func() bool {
		leader = slices.IndexFunc(members, func(p *process) bool { return isEtcdLeader(c, p) })
		return leader >= 0
	}) {
		return 0, errors.New("no member leads")
	}
	return leader, nil
}

func isEtcdLeader(c *clientv3.Client, member *process) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	status, err := c.Status(ctx, member.Client)
	return err == nil && status.Leader == status.Header.MemberId
}
