package admin

import (
	"slices"
	"sync"
	"time"

	"ticketing.example/internal/config/keygroup"
	"ticketing.example/loop"
)

const maxGroupSamples = int(overviewPeriod/scanInterval) + 1

// groupSamples keeps the groups' counters of each scan in the period that the overview shows.
type groupSamples struct {
	mu      sync.Mutex
	samples []groupSample // oldest first
}

type groupSample struct {
	at       time.Time
	epoch    uint64
	counters []keygroup.Counters // in the order of Table.All
}

func (s *Server) sampleGroups(snap *loop.Snapshot, now time.Time) groupSample {
	sample := groupSample{at: now, epoch: snap.Epoch}
	for i := range s.groups.All() {
		sample.counters = append(sample.counters, sumGroup(snap, i))
	}
	return sample
}

func (g *groupSamples) add(sample groupSample) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.samples) == maxGroupSamples {
		g.samples = slices.Delete(g.samples, 0, 1)
	}
	g.samples = append(g.samples, sample)
}

// periodStart returns the sample at which the overviewPeriod before current begins. The period is shorter if the
// samples do not reach that far back, or if the epoch has changed within it, because only a leader counts.
func (g *groupSamples) periodStart(current groupSample) groupSample {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.samples) == 0 {
		return current
	}
	for _, sample := range slices.Backward(g.samples) {
		if sample.epoch != current.epoch || current.at.Sub(sample.at) >= overviewPeriod {
			return sample
		}
	}
	return g.samples[0]
}
