package cluster

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
)

// Node is one node of a cluster.
type Node struct {
	cfg   Config
	id    uint64 // of the disk
	began time.Time

	position core.Position // how far the disk was at the start
	log      *slog.Logger
	inbox    *inbox
	ln       net.Listener
	view     atomic.Pointer[view]
	waits    atomic.Bool   // for the other nodes to confirm that its disk is not an old copy
	redirect atomic.Uint64 // core.Redirect, as of the last pass
	wasReady atomic.Bool
	meter    meter
	traits   traits
	writing  diskWrite
	newest   sync.Map // by peer ID: the *wire that was made last

	lastCounts atomic.Pointer[replica.Counts] // of the last Status that the core answered; nil: none
	space      atomic.Pointer[diskSpace]
	heard      atomic.Pointer[map[string]heard] // by the name of the other node

	tunnels   tunnels
	operators atomic.Pointer[http.Handler] // nil: there is no admin endpoint
	questions atomic.Int32                 // to it, that are being answered

	stopOnce sync.Once
	stopped  chan struct{} // closed when the node is to stop
	err      error         // why, before stopped is closed

	disk     *disk
	identity identity
	server   replica.Server
	calls    *leadCalls
	links    *links
	saving   sync.WaitGroup

	// Of the goroutine that drives the node.
	core          *core.Core
	events        *events
	wires         []*wire // to other nodes, at most one to each
	received      []*raftpb.Message
	receivedBytes int // of the entries in received
	arrivals      arrivals
	heldSince     time.Time         // when the first entry was held back; zero: none is
	hard          *raftpb.HardState // not on the disk yet, because it only moves the commit index; nil: none
	snapshot      uint64            // index of the last one on the disk
	making        bool              // a snapshot is being written
	since         growth            // the last snapshot was begun
}

// Open checks the settings, takes the node's address and reads its disk. The
// error says what is wrong and what to do.
func Open(cfg Config) (*Node, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.SnapshotEvery == 0 {
		cfg.SnapshotEvery = defaultSnapshotEvery
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, began: time.Now(), log: cfg.Logger, stopped: make(chan struct{})}
	n.traits.said = map[uint64]trait{}
	n.space.Store(&diskSpace{})
	n.heard.Store(&map[string]heard{})
	var err error
	if n.events, err = newEvents(); err != nil {
		return nil, err
	}
	n.inbox = newInbox(n.events.wake)
	if err := n.openDisk(); err != nil {
		n.events.close()
		return nil, err
	}
	if n.links, err = newLinks(n); err == nil {
		n.ln, err = listen(&n.cfg)
	}
	if err != nil {
		n.events.close()
		n.disk.close()
		return nil, err
	}
	return n, nil
}

// openDisk reads what was kept, or makes a disk without data.
func (n *Node) openDisk() error {
	var k *kept
	var err error
	if hasDisk(n.cfg.Dir) {
		if n.disk, k, err = openDisk(n.cfg.Dir, n.log); err != nil {
			return err
		}
		n.identity, err = readIdentity(k.metadata, &n.cfg)
		n.waits.Store(true)
	} else {
		n.identity = newIdentity(&n.cfg)
		metadata, _ := json.Marshal(n.identity) // numbers and texts
		if n.disk, err = createDisk(n.cfg.Dir, metadata, n.log); err != nil {
			return err
		}
		k = &kept{}
	}
	if err == nil {
		n.id = n.identity.ID
		err = n.boot(k)
	}
	if err == nil {
		if err = recordMaxHold(n.cfg.Dir, n.cfg.MaxHold); err != nil {
			err = n.disk.fault("record MAX_HOLD", err)
		}
	}
	if err != nil {
		n.disk.close()
	}
	return err
}

// boot makes the core of what was kept.
func (n *Node) boot(k *kept) error {
	storage, machine, err := k.load()
	if err != nil {
		return n.disk.fault("load the state", err)
	}
	var boot [8]byte
	rand.Read(boot[:])
	n.snapshot = k.snapshot.GetMetadata().GetIndex()
	n.core, err = core.New(core.Config{
		ID: n.id, Boot: binary.BigEndian.Uint64(boot[:]), Loops: n.cfg.Loops,
		Storage: storage, Machine: machine, Logger: raftLog{n.log}, Waits: n.waits.Load(),
	})
	if err == nil {
		n.position = n.core.Position()
		n.view.Store(n.look())
	}
	return err
}

// Submit takes a turn of the server. It never blocks.
func (n *Node) Submit(t replica.Turn) { n.inbox.turn(t) }

// Run takes part in the cluster and leads the server, until ctx is done or the
// node cannot go on; the error says why, and what to do.
func (n *Node) Run(ctx context.Context, server replica.Server) error {
	n.server = server
	n.calls = newLeadCalls(server, func(err error) { n.stop(fmt.Errorf("the server cannot assume leadership: %w", err)) })
	defer n.close()
	n.links.start()
	n.publish()
	n.measureSpace()
	var running sync.WaitGroup
	running.Go(func() { n.calls.run(n.stopped) })
	running.Go(func() { n.links.run(n.stopped) })
	running.Go(n.watchSpace)
	running.Go(n.standIn)
	running.Go(func() {
		select {
		case <-ctx.Done():
			n.stop(nil)
		case <-n.stopped:
		}
	})
	n.drive()
	running.Wait()
	if n.err != nil {
		n.calls.giveUp(n.cfg.Loops)
	}
	n.links.stop()
	n.saving.Wait()
	return n.err
}

// close ends what Open has begun.
func (n *Node) close() {
	n.inbox.close()
	for _, w := range n.wires {
		w.close()
	}
	n.events.close()
	if n.hard != nil && n.err == nil {
		_ = n.disk.save(n.hard, nil) // close syncs; without it the leader says it again
	}
	n.disk.close()
	n.ln.Close()
}

// stop makes the node stop, because of err if it is not nil.
func (n *Node) stop(err error) {
	n.stopOnce.Do(func() {
		n.err = err
		close(n.stopped)
		n.inbox.call(func(*core.Core) {}) // it may wait
	})
}

// yieldEvery is how often the goroutine that drives a node yields. A goroutine that does not for
// 10 ms loses its processor in each system call, and Go's monitor is awake all the time to take it.
const yieldEvery = 5 * time.Millisecond

// holdMillis is for how long entries for a late follower (core.IsLate) are held back, so that
// several go in one message. If the leader dies meanwhile, that follower lacks them.
const holdMillis = 2

// drive is the loop that everything happens in: what came in since the last
// pass is taken in at once, so that one entry and one fsync carry it.
func (n *Node) drive() {
	defer n.stopOnPanic()
	yielded := time.Now()
	for {
		ready, err := n.events.wait(n.waitMillis())
		now := time.Now()
		if now.Sub(yielded) > yieldEvery {
			yielded = now
			runtime.Gosched()
		}
		if !n.heldSince.IsZero() && now.Sub(n.heldSince) >= holdMillis*time.Millisecond {
			n.flush(true)
		}
		select {
		case <-n.stopped:
			return
		default:
		}
		if err == nil {
			n.handleEvents(ready)
			err = n.takeIn()
		}
		if err == nil && n.core.HasReady() {
			err = n.pass()
		}
		if err != nil {
			n.log.Error("the node stops", "error", err)
			n.stop(err)
			return
		}
	}
}

// stopOnPanic is deferred by the goroutines that use the core.
func (n *Node) stopOnPanic() {
	p := recover()
	if p == nil {
		return
	}
	n.log.Error("fatal Raft error", "reason", p, "stack", string(debug.Stack()))
	if _, ofLog := p.(raftPanic); ofLog {
		n.stop(fmt.Errorf("fatal Raft error: %v; the data in %s contradicts the other nodes: %s", p, n.cfg.Dir, startAnew))
	} else {
		n.stop(fmt.Errorf("fatal Raft error: %w: %v: %s", errPanic, p, advice(errPanic)))
	}
}

// waitMillis is for how many milliseconds the node may wait for events; -1: without end.
func (n *Node) waitMillis() int {
	switch {
	case n.core.HasReady() || len(n.received) > 0:
		return 0
	case !n.heldSince.IsZero():
		return max(0, holdMillis-int(time.Since(n.heldSince).Milliseconds()))
	}
	return -1
}

func (n *Node) handleEvents(ready []unix.EpollEvent) {
	for _, e := range ready {
		switch fd := int(e.Fd); fd {
		case n.events.wake: // takeIn follows
		case n.events.tick:
			var times [8]byte
			readRaw(fd, times[:])
			n.core.Tick()
			n.flush(true)
		default:
			if i := slices.IndexFunc(n.wires, func(w *wire) bool { return w.fd == fd }); i >= 0 {
				n.readWire(n.wires[i])
			}
			if e.Events&unix.EPOLLOUT != 0 {
				n.flush(false)
			}
		}
	}
}

// takeIn gives the core what has come in.
func (n *Node) takeIn() error {
	n.arrivals = n.inbox.take(n.arrivals)
	for _, w := range n.arrivals.wires {
		n.addWire(w)
	}
	for _, messages := range [][]*raftpb.Message{n.received, n.arrivals.messages} {
		for _, m := range messages {
			if err := n.core.Step(m); err != nil && !errors.Is(err, core.ErrIgnored) {
				return fmt.Errorf("%w: update this node", err)
			}
		}
	}
	clear(n.received)
	n.received, n.receivedBytes = n.received[:0], 0
	for _, call := range n.arrivals.calls {
		call(n.core)
	}
	for i := range n.arrivals.turns {
		n.core.Submit(n.arrivals.turns[i])
	}
	return nil
}

// pass is one pass of the core.
func (n *Node) pass() error {
	r, err := n.core.Ready(time.Since(n.began))
	if errors.Is(err, core.ErrDefect) {
		return fmt.Errorf("%w: start the node again, and report this", err)
	}
	if errors.Is(err, state.ErrVersion) {
		return fmt.Errorf("%w: update this node to the release that the others run; its data is intact", err)
	}
	if err != nil {
		return fmt.Errorf("%w: %s", err, startAnew)
	}
	n.send(r.Messages)
	n.redirect.Store(n.core.Redirect())
	news, members := false, false
	for i := range r.Notices {
		switch notice := &r.Notices[i]; notice.Kind {
		case core.NoticeConfirm:
			n.server.Confirm(notice.Loop, notice.Seq)
		default:
			members = members || notice.Kind == core.NoticeMembers
			n.calls.add(*notice, n.core)
			news = true
		}
	}
	if !raft.IsEmptySnap(r.Snapshot) {
		if err := n.write(func() error { return n.disk.saveSnapshot(r.Snapshot) }); err != nil {
			return err
		}
		n.snapshot = r.Snapshot.GetMetadata().GetIndex()
		n.meter.received.Add(1)
		news = true
	}
	if err := n.save(r, members || !raft.IsEmptySnap(r.Snapshot)); err != nil {
		return err
	}
	n.send(n.core.Persisted())
	n.publishIf(news)
	return n.maybeSnapshot()
}

// save writes what the core needs on the disk. A hard state that only moves the commit index
// waits for the next write, unless it says which members there are: after a restart a node knows
// them as of the index on its disk.
func (n *Node) save(r *core.Ready, members bool) error {
	n.since.add(r.Entries)
	if !raft.IsEmptyHardState(r.HardState) {
		n.hard = r.HardState
	}
	if !r.MustSync && !members {
		return nil
	}
	start := time.Now()
	err := n.write(func() error {
		if err := n.disk.save(n.hard, r.Entries); err != nil || r.MustSync {
			return err
		}
		return n.disk.sync()
	})
	n.meter.synced(time.Since(start))
	n.hard = nil
	return err
}

// maybeSnapshot begins to write a snapshot when the log has grown enough. The
// state is put into bytes at once and written beside the passes.
func (n *Node) maybeSnapshot() error {
	if n.making || n.core.Machine().Index() < n.snapshot+n.cfg.SnapshotEvery && n.since.bytes < snapshotBytes {
		return nil
	}
	keep := n.since.keep(n.cfg.SnapshotEvery)
	n.since = growth{}
	s, err := n.core.Snapshot()
	if err != nil || s == nil {
		return err
	}
	if n.hard != nil { // a log must not know a snapshot of an entry that it does not know to be agreed on
		if err := n.write(func() error { return n.disk.save(n.hard, nil) }); err != nil {
			return err
		}
		n.hard = nil
	}
	n.making = true
	n.saving.Go(func() {
		err := n.disk.keepSnapshot(s)
		n.inbox.call(func(*core.Core) { n.noteSaved(s.GetMetadata().GetIndex(), keep, err) })
	})
	return nil
}

// noteSaved lets go of what a snapshot on the disk has made superfluous.
func (n *Node) noteSaved(index, keep uint64, err error) {
	n.making = false
	if err != nil {
		n.log.Error("the node stops", "error", err)
		n.stop(err)
		return
	}
	if index > n.snapshot {
		n.snapshot = index
		n.meter.snapshots.Add(1)
		if index > keep {
			n.core.Compact(index - keep)
		}
	}
	n.publish()
}
