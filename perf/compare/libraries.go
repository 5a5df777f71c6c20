package main

import (
	"context"
	"fmt"
	"net"

	"ticketing.example/auth"
	"ticketing.example/client"
	"ticketing.example/codec"
)

// This file benchmarks lock servers through their Go client libraries.

// library starts the servers for one client library. Its result, newPair, gives each calling goroutine a
// function that acquires and releases a key through that library.
type library func(*rig) (newPair func() (pairFunc, error), err error)

// calledBy returns a contestant in which count goroutines call the library on the given number of keys.
func (l library) calledBy(count, keys int) contestant {
	return func(r *rig) (load, error) {
		newPair, err := l(r)
		if err != nil {
			return nil, err
		}
		return callers(nil, count, keys, newPair)
	}
}

// libraries returns the lock libraries to compare, omitting those whose server is not installed.
func (o *options) libraries() (titles []string, libraries []library) {
	for _, l := range []struct {
		title, program string
		library
	}{
		{"Ticketing, three nodes", o.binary, goClient(3, hold)},
		{"etcd, three nodes", "etcd", etcdMutexAtLeader},
		{"Ticketing, one node", o.binary, goClient(1, hold)},
		{"Redis, redsync", "redis-server", redsyncMutex},
		{"Redis, rueidislock", "redis-server", rueidisLock},
		{"PostgreSQL, advisory locks", postgresProgram("initdb"), advisoryLock},
	} {
		if o.isInstalled(l.program) {
			titles, libraries = append(titles, l.title), append(libraries, l.library)
		}
	}
	return titles, libraries
}

// uses are the loads of a library: how many goroutines call it, on how many keys.
var uses = []struct {
	title       string
	count, keys int
}{{"1 caller", 1, 1}, {"64 on 64 keys", 64, 64}, {"64 on one key", 64, 1}}

// measureLibraries calls each server through its usual Go library.
func measureLibraries(o *options, out *figures) error {
	long := o.longer(5) // redsync retries after up to 250 ms
	long.starts = 1     // start the servers only once
	for _, use := range uses {
		titles, libraries := o.libraries()
		if use.count == use.keys && o.isInstalled("redis-server") { // SET NX cannot wait, so it runs only without contention
			titles, libraries = append(titles, "Redis, `SET NX PX` and `DEL` by rueidis"), append(libraries, rueidisSetNX(withoutNagle))
		}
		var contestants []contestant
		for _, l := range libraries {
			contestants = append(contestants, l.calledBy(use.count, use.keys))
		}
		all, err := compete(long, contestants...)
		if err != nil {
			return fmt.Errorf("%s: %w", use.title, err)
		}
		for i, title := range titles {
			out.cell(title, use.title+": pairs/s", all[i].of(rate))
			out.cell(title, use.title+": p99, ms", all[i].latencyMillis(.99))
			if use.count > use.keys {
				out.cell(title, "longest wait, ms", all[i].latencyMillis(1))
			}
		}
	}
	return nil
}

// measureGoClient compares the Go client's Hold with its lower-level Acquire and Release, with a bare socket,
// and with the fastest libraries of other servers.
func measureGoClient(o *options, out *figures) error {
	for _, peer := range []struct {
		title, program string
		nodes, callers int
		library
		target float64 // the least acceptable ratio of Hold's rate to the peer's
	}{
		{"a bare socket", o.binary, 1, 1, bareSocket, .7},
		{"PostgreSQL", postgresProgram("initdb"), 1, 1, advisoryLock, 1.1},
		{"rueidis", "redis-server", 1, 1, rueidisSetNX(withoutNagle), .8},
		{"rueidis", "redis-server", 1, 64, rueidisSetNX(withoutNagle), .7},
		{"rueidis", "redis-server", 1, 512, rueidisSetNX(withoutNagle), .85},
		{"rueidis with Nagle's algorithm", "redis-server", 1, 512, rueidisSetNX(withNagle), .65},
		{"acquire and release", o.binary, 1, 1, goClient(1, acquire), .85},
		{"acquire and release", o.binary, 1, 64, goClient(1, acquire), .75},
		{"acquire and release", o.binary, 3, 64, goClient(3, acquire), .85},
	} {
		if !o.isInstalled(peer.program) {
			continue
		}
		all, err := compete(o, goClient(peer.nodes, hold).calledBy(peer.callers, peer.callers), peer.calledBy(peer.callers, peer.callers))
		if err != nil {
			return err
		}
		what := fmt.Sprintf("pairs/s of Hold relative to %s, %d callers, %d nodes", peer.title, peer.callers, peer.nodes)
		out.note(what, all[0].relativeTo(all[1], rate)).atLeast(peer.target)
	}
	return nil
}

// bareSocket writes an acquire and its release, and reads their replies, with no other logic.
func bareSocket(r *rig) (func() (pairFunc, error), error) {
	servers, err := r.deploy(1)
	return func() (pairFunc, error) {
		conn, err := net.Dial("tcp", servers[0].Client)
		if err != nil {
			return nil, err
		}
		r.onClose(func() { conn.Close() })
		var request []byte
		var reply codec.Reply
		buf := make([]byte, codec.MaxFrame)
		exchange := func(want codec.Op) error {
			_, err := conn.Write(request)
			for have, used := 0, 0; err == nil && used == 0; {
				var n int
				if n, err = conn.Read(buf[have:]); err == nil {
					have += n
					used, err = codec.ParseReply(buf[:have], &reply)
				}
			}
			if err == nil && reply.Op != want {
				return fmt.Errorf("the reply is %c, want %c", rune(reply.Op), rune(want))
			}
			return err
		}
		return func(key string, granted func()) error {
			request = codec.AppendAcquire(request[:0], 0, 30, 1, key) // owner 0, wait 30 s, lease 1 s
			if err := exchange(codec.OpGranted); err != nil {
				return err
			}
			granted()
			request = codec.AppendRelease(request[:0], reply.Token, key)
			return exchange(codec.OpReleased)
		}, auth.Login(conn, nil)
	}, err
}

// deploy starts one node with STATE_DIR, or a cluster. MAX_HOLD is set as in the release packages.
func (r *rig) deploy(nodes int) ([]*process, error) {
	if nodes > 1 {
		c, err := r.startCluster(r.binary, "MAX_HOLD=24h")
		if err != nil {
			return nil, err
		}
		return c.nodes, nil
	}
	dir, err := r.dataDir()
	if err != nil {
		return nil, err
	}
	p, err := ticketing(defaultLoops(), "MAX_HOLD=24h", "STATE_DIR="+dir).start(r)
	return []*process{p}, err
}

func (r *rig) connect(cfg client.Config, nodes ...*process) (*client.Client, error) {
	for _, p := range nodes {
		cfg.Addrs = append(cfg.Addrs, p.Client)
	}
	locks, err := client.New(cfg)
	if err == nil {
		r.onClose(func() { locks.Close() })
	}
	return locks, err
}

// goClient returns Ticketing's Go client as a library. All callers share one client.
func goClient(nodes int, calls func(*client.Client) pairFunc) library {
	return func(r *rig) (func() (pairFunc, error), error) {
		servers, err := r.deploy(nodes)
		if err != nil {
			return nil, err
		}
		locks, err := r.connect(client.Config{}, servers...)
		return func() (pairFunc, error) { return calls(locks), nil }, err
	}
}

func hold(locks *client.Client) pairFunc {
	return func(key string, granted func()) error {
		return locks.Hold(context.Background(), key, func(context.Context, *client.Ticket) error { granted(); return nil })
	}
}

func acquire(locks *client.Client) pairFunc {
	return func(key string, granted func()) error {
		t, err := locks.Acquire(context.Background(), key, 0)
		if err != nil {
			return err
		}
		granted()
		return t.Release(context.Background())
	}
}
