//go:build linux && portable

package whole

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"ticketing.example/internal/replica/stranded"
	"ticketing.example/internal/statedir"
	"ticketing.example/internal/test/chaos/history"
	"ticketing.example/loop"
	"ticketing.example/server/gateway"
)

const clientPort, tunnelPort, httpPort = 5225, 5226, 5270

// node is a host with its disk. One fault at a time starts and stops its process.
type node struct {
	w       *world
	id      uint64
	host    netip.Addr
	lives   uint64
	log     raftDisk
	process atomic.Pointer[process] // nil: down

	stalledUntil, failsUntil atomic.Int64 // history.Instant, of the disk
}

// process is one life of a node. It is put together as server/node does it.
type process struct {
	*node
	srv     *loop.Server
	gateway *gateway.Gateway // nil: no HTTP
	member                   // used only in a cluster
	drain   context.CancelFunc
	ended   chan struct{}   // closed when the server has stopped and saved
	alive   context.Context // done when the process has exited
	exit    context.CancelFunc
}

func (n *node) addr(port uint16) string { return netip.AddrPortFrom(n.host, port).String() }

func (n *node) statePath() string { return filepath.Join(n.w.dir, fmt.Sprint("state", n.lives)) }

// syncDisk takes as long as a write does, and returns its error.
func (n *node) syncDisk() error {
	time.Sleep(time.Duration(n.w.leastSync.Load()) + n.w.upTo(n.w.sync))
	time.Sleep(time.Duration(n.stalledUntil.Load() - int64(n.w.now())))
	if n.w.now() < history.Instant(n.failsUntil.Load()) {
		return syscall.EIO
	}
	return nil
}

// start returns when the node serves. Like systemd, it tries again if the server exits at once.
func (n *node) start() {
	for !n.tryStart() {
		time.Sleep(100 * ms)
	}
}

func (n *node) tryStart() bool {
	w := n.w
	p := &process{node: n, ended: make(chan struct{})}
	p.alive, p.exit = context.WithCancel(context.Background())
	cfg := loop.Defaults()
	cfg.ListenAddr, cfg.MaxHold, cfg.MaxWaiters, cfg.DrainTimeout = n.addr(clientPort), 24*time.Hour, w.maxWaiters, sec
	cfg.Loops, cfg.MinThreads, cfg.MoveEvery = 1+w.intn(3), 1, 3*sec
	cfg.Access, cfg.Logger = w.access.policy.Load(), w.logger(fmt.Sprint("n", n.id))
	var err error
	if w.nodes > 1 {
		cfg.Replica, cfg.MaxKeys = p, loop.ClusterMaxKeys
		p.stranded = stranded.New(time.Now())
		cfg.Stranded = p.stranded
	} else if w.stateDir {
		cfg.State, err = statedir.Open(n.statePath())
		must(err)
		cfg.State.BeforeUpdate = n.syncDisk
	}
	p.srv, err = loop.New(cfg)
	must(err)
	var serving context.Context
	serving, p.drain = context.WithCancel(p.alive)
	w.running.Go(func() { p.serve(serving, cfg.State) })
	for !p.srv.Ready() {
		select {
		case <-p.ended:
			p.exit()
			return false
		case <-time.After(10 * ms):
		}
	}
	if w.nodes > 1 {
		p.join(cfg.Loops)
	}
	if w.http {
		p.startGateway(cfg)
	}
	n.process.Store(p)
	return true
}

func (p *process) serve(ctx context.Context, state *statedir.Dir) {
	defer close(p.ended)
	err := p.srv.Serve(ctx)
	if p.alive.Err() == nil {
		p.w.trace("n%d has stopped: %v", p.id, err)
	}
	if n := p.srv.Snapshot(ctx, 0).Panics; n > 0 {
		p.w.wrong("n%d has had %d panics", p.id, n)
	}
	if state != nil {
		state.Close()
	}
}

// crash is kill -9. The server stops unseen: without its sockets, its peers or its directory.
func (n *node) crash() {
	time.Sleep(time.Nanosecond) // at an instant of its own, so that no file is being written
	p := n.process.Swap(nil)
	left := n.statePath()
	n.lives++
	if n.w.stateDir {
		must(os.CopyFS(n.statePath(), os.DirFS(left)))
		n.w.locked(func() { n.w.crashed = n.w.now() })
	}
	n.w.net.Kill(n.host)
	p.exit()
	p.disconnect()
}

// stop is SIGTERM.
func (n *node) stop() {
	p := n.process.Load()
	if n.w.nodes > 1 {
		p.transfer()
	}
	p.drain()
	<-p.ended
	n.process.Store(nil)
	p.exit()
	time.Sleep(10 * ms) // the gateway's last replies
	n.w.net.Kill(n.host)
	p.disconnect()
}
