package admin

import (
	"context"
	"net/http"
	"slices"
	"sort"
	"sync"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/loop"
)

const (
	sampleInterval = 10 * time.Second
	maxSamples     = int(time.Hour/sampleInterval) + 1
)

// sampler keeps the last hour of the node's counters and gauges, which /history serves for the dashboard's
// charts.
type sampler struct {
	mu      sync.Mutex
	samples []api.Sample // oldest first
}

// run takes a sample every sampleInterval until ctx is done.
func (h *sampler) run(ctx context.Context, snapshot func(context.Context, int) loop.Snapshot) {
	next := time.NewTicker(sampleInterval)
	defer next.Stop()
	for {
		snap := snapshot(ctx, 0)
		h.add(&snap, time.Now())
		select {
		case <-ctx.Done():
			return
		case <-next.C:
		}
	}
}

func (h *sampler) add(snap *loop.Snapshot, now time.Time) {
	total := sumLoops(snap)
	totals := makeTotals(snap, &total)
	sample := api.Sample{
		At: now.UnixMilli(), Granted: totals.Granted, Released: totals.Released, Expiries: totals.Expiries, Timeout: totals.Timeout,
		Busy: totals.Busy, Keys: findGauge(snap, "keys").Used, Waiters: findGauge(snap, "waiters").Used, Connections: findGauge(snap, "connections").Used,
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.samples = slices.DeleteFunc(h.samples, func(s api.Sample) bool { return s.At > sample.At }) // the clock was set back
	if len(h.samples) == maxSamples {
		copy(h.samples, h.samples[1:])
		h.samples = h.samples[:maxSamples-1]
	}
	h.samples = append(h.samples, sample)
}

func (h *sampler) read() api.Samples {
	h.mu.Lock()
	defer h.mu.Unlock()
	return api.Samples{StepSeconds: int(sampleInterval / time.Second), Samples: append([]api.Sample{}, h.samples...)}
}

// handleSamples answers with this node's samples, or with ?of=cluster the sum of all reachable nodes.
func (s *Server) handleSamples(w http.ResponseWriter, r *http.Request) {
	answer := s.sampler.read()
	if s.cluster != nil && r.URL.Query().Get("of") == "cluster" {
		parts, coverage := queryMembers[api.Samples](s, r, "/history")
		parts[s.cluster.Status().Node] = answer
		var all [][]api.Sample
		for node, part := range parts {
			if len(part.Samples) > 0 {
				all = append(all, part.Samples)
				coverage = append(coverage, api.Coverage{Node: node, Since: time.UnixMilli(part.Samples[0].At).UTC()})
			}
		}
		answer.Samples, answer.Coverage = sumSamples(all, time.Now()), sortedCoverage(coverage)
	}
	writeJSON(w, http.StatusOK, answer)
}

// sumSamples merges the nodes' samples: for each interval of the last hour, it adds up each node's latest
// sample. Before its first sample, a node contributes that sample's counters, so that its appearance does not
// look like a burst.
func sumSamples(nodes [][]api.Sample, now time.Time) []api.Sample {
	sums := []api.Sample{}
	for at := now.Add(-time.Hour); !at.After(now); at = at.Add(sampleInterval) {
		sum, covered := api.Sample{At: at.UnixMilli()}, false
		for _, samples := range nodes {
			taken := sort.Search(len(samples), func(i int) bool { return samples[i].At > sum.At })
			sample := &samples[max(0, taken-1)]
			sum.Granted += sample.Granted
			sum.Released += sample.Released
			sum.Expiries += sample.Expiries
			sum.Timeout += sample.Timeout
			sum.Busy += sample.Busy
			if taken > 0 {
				covered = true
				sum.Connections += sample.Connections
				// Around a failover, two nodes' samples count the same locks.
				sum.Keys, sum.Waiters = max(sum.Keys, sample.Keys), max(sum.Waiters, sample.Waiters)
			}
		}
		if covered {
			sums = append(sums, sum)
		}
	}
	return sums
}
