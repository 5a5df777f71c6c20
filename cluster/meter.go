package cluster

import (
	"slices"
	"sync/atomic"
	"time"

	"ticketing.example/internal/histogram"
)

// meter is what is counted and measured outside the core. It may be read by any
// goroutine.
type meter struct {
	commit, applied   atomic.Uint64 // indexes
	leaders           atomic.Uint64 // changes of the leader seen
	snapshots         atomic.Uint64 // of this node's own state, written
	snapshotsReceived atomic.Uint64 // snapshots that came from a leader

	recentSyncs [15]time.Duration // writes that were waited for; only the node's goroutine uses it
	syncCount   int
	medianSync  atomic.Int64 // of them, in ns

	fsync [histogram.Buckets]atomic.Uint64
	nanos atomic.Uint64
}

// recordSync counts how long it took until a write was on the disk.
func (m *meter) recordSync(took time.Duration) {
	m.fsync[histogram.Bucket(int64(took))].Add(1)
	m.nanos.Add(uint64(took))
	m.recentSyncs[m.syncCount%len(m.recentSyncs)] = took
	if m.syncCount++; m.syncCount >= len(m.recentSyncs) {
		sorted := m.recentSyncs
		slices.Sort(sorted[:])
		m.medianSync.Store(int64(sorted[len(sorted)/2]))
	}
}

func (m *meter) histogram() (h histogram.Durations) {
	for i := range m.fsync {
		h.Buckets[i] = m.fsync[i].Load()
	}
	h.SumNanos = m.nanos.Load()
	return h
}
