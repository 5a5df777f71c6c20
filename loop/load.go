package loop

import (
	"iter"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/shard"
)

// A new leader grants nothing until its shards have all holds (granted locks). Lead's goroutine sorts the holds into
// batches, while the loops load earlier batches. The batches are reused: a copy of all holds would cost more time in
// the garbage collector than the loading does.
//
// Requests that arrive meanwhile wait. If they were refused, their clients would back off for longer than the
// loading takes.

const (
	// loadsPerTurn is how many holds a loop loads in one turn, the handling of one event. That takes less than a
	// millisecond.
	loadsPerTurn = 512

	// spareLoadBatches is how many batches exist besides the one that is being filled for each loop.
	spareLoadBatches = 8
)

// loadBatch is some holds of one shard.
type loadBatch struct {
	holds  []shard.Restored
	hashes []uint64 // the hash of each hold's first key
	keys   []byte   // the memory of the holds' keys
}

// loadHolds loads the holds into their shards, and returns when all are loaded.
func (srv *Server) loadHolds(holds iter.Seq[replica.Held]) error {
	filling := make([]loadBatch, len(srv.loops))
	spare := make(chan loadBatch, spareLoadBatches)
	for range spareLoadBatches {
		spare <- loadBatch{}
	}
	var keys []byte
	for h := range holds {
		keys = append(keys[:0], h.Key...)
		first, _ := codec.CutKey(keys)
		dst, hash := srv.shardOf(first)
		b := &filling[dst]
		b.add(&h, hash)
		if len(b.holds) < loadsPerTurn {
			continue
		}
		l, full := srv.loops[dst], *b
		select {
		case *b = <-spare:
		case <-srv.stopped: // also after a panic in load (failNode)
			return ErrStopped
		}
		l.do(func() {
			l.member.load(full)
			spare <- loadBatch{full.holds[:0], full.hashes[:0], full.keys[:0]} // never blocks: one was taken for it
		})
	}
	return srv.onEveryLoop(func(l *loop) { l.member.load(filling[l.idx]) }) // a loop runs its tasks in order
}

func (b *loadBatch) add(h *replica.Held, hash uint64) {
	if b.holds == nil {
		b.holds, b.hashes = make([]shard.Restored, 0, loadsPerTurn), make([]uint64, 0, loadsPerTurn)
		b.keys = make([]byte, 0, loadsPerTurn*len(h.Key)) // an estimate
	}
	start := len(b.keys)
	b.keys = append(b.keys, h.Key...)
	b.hashes = append(b.hashes, hash)
	b.holds = append(b.holds, shard.Restored{Keys: b.keys[start:], Token: h.Token, Lease: h.Lease, Elapsed: h.Elapsed, Terms: h.Terms})
}

// load restores holds into this loop's shard. Their leases continue from the start of this epoch.
func (m *member) load(b loadBatch) {
	l := m.loop
	for _, hash := range b.hashes { // overlaps the cache misses
		l.prefetchSink ^= l.shard.Fetch(hash)
	}
	for i := range b.holds {
		l.shard.Restore(m.shardEpochStart, &b.holds[i])
		l.shard.Deliver(l.now)
	}
	m.submit()
}

// takeRequests starts to serve once all shards are loaded.
func (m *member) takeRequests(epoch uint64) {
	m.servingEpoch = epoch
	for _, slot := range m.loop.slots {
		if s := slot.session; s != nil && s.inputWait == untilLoaded && s.state == open {
			m.loop.endInputWait(s)
		}
	}
}
