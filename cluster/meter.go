package cluster

import (
	"slices"
	"sync/atomic"
	"time"

	"ticketing.example/internal/histogram"
)

// meter holds the node's metrics that the Raft core does not count. Any goroutine may read its atomic fields.
type meter struct {
	commit, applied   atomic.Uint64 // log indexes
	leaderChanges     atomic.Uint64 // leader changes seen
	snapshots         atomic.Uint64 // local snapshots written
	snapshotsReceived atomic.Uint64 // snapshots installed from a leader

	recentSyncs [15]time.Duration // ring of the latest sync durations; owned by the Raft goroutine
	syncCount   int
	medianSync  atomic.Int64 // median of recentSyncs in ns; 0 until the ring is full

	fsync     [histogram.Buckets]atomic.Uint64 // histogram of sync durations
	syncNanos atomic.Uint64                    // sum of all sync durations
}

// recordSync records the duration of one synced WAL write.
func (m *meter) recordSync(took time.Duration) {
	m.fsync[histogram.Bucket(int64(took))].Add(1)
	m.syncNanos.Add(uint64(took))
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
	h.SumNanos = m.syncNanos.Load()
	return h
}
