package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/cluster/internal/backlog"
	"ticketing.example/cluster/internal/storage"
	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/replica"
)

// maxHoldRecord takes the other members' MAX_HOLD (lease limit) to the disk, because a cluster rebuilt from this
// node's disk must also wait for leases that they granted.
//
// No hello waits for that. But every later write of the log does, so this node acknowledges no entry before the
// record, unless the record fails.
type maxHoldRecord struct {
	heard  atomic.Int64 // the largest time.Duration in a hello answer that exceeds this node's own, or 0
	stored atomic.Int64 // the value of heard that is durable
	mu     sync.Mutex   // held while it is written
}

// noteMaxHold asks for a record of another member's MAX_HOLD. Only the goroutine of links.run calls it.
func (n *Node) noteMaxHold(theirs *replica.Settings) {
	if theirs == nil {
		return
	}
	hold := time.Duration(theirs.MaxHoldSeconds) * time.Second
	if hold > max(n.cfg.MaxHold, time.Duration(n.maxHold.heard.Load())) { // openData has recorded this node's own
		n.maxHold.heard.Store(int64(hold))
		n.wakePersistNotes()
	}
}

// storeMaxHold returns when all that noteMaxHold has heard is durable.
func (n *Node) storeMaxHold() error {
	r := &n.maxHold
	if r.heard.Load() == r.stored.Load() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	defer inflight.Begin(n.cfg.Dir, "the node writes no log entry before it has recorded another member's MAX_HOLD")()
	heard := r.heard.Load()
	if heard == r.stored.Load() { // another goroutine has stored it meanwhile
		return nil
	}
	err := storage.RecordMaxHold(n.cfg.Dir, time.Duration(heard))
	if err == nil {
		r.stored.Store(heard)
	}
	return err
}

func (n *Node) saveAfterMaxHold(w *backlog.Write) (ok bool) {
	_ = n.storeMaxHold() // persistNotes logs a failure, and retries
	return n.save(w)
}
