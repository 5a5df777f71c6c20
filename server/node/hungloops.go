package node

import (
	"context"
	"time"
)

// A probe asks each event loop to publish its statistics. A loop is hung when it has missed hungAfterProbes
// probes in a row. Probes are counted instead of time, so that a stall of the whole process is not taken for
// a hung loop.
const (
	probeInterval   = time.Second
	hungAfterProbes = 5
)

// watchLoops maintains n.hung and the vitals until ctx is done. While a loop is hung, the node transfers leadership whenever
// it has it: Raft's heartbeats do not depend on the loops, so the other members would not notice.
func (n *node) watchLoops(ctx context.Context) {
	published, missed := map[int]time.Time{}, map[int]int{} // keyed by loop index
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(probeInterval):
		}
		snap := n.server.Snapshot(ctx, 0)
		if snap.Stopped {
			return
		}
		n.admin.Observe(&snap, time.Now())
		var hung []int
		for i := range snap.Loops {
			if at := snap.Loops[i].At; !at.Equal(published[i]) {
				published[i], missed[i] = at, 0
				continue
			}
			missed[i]++
			if missed[i] >= hungAfterProbes {
				hung = append(hung, i)
			}
		}
		if len(hung) == 0 {
			if n.hung.Swap(false) {
				n.log.Info("all event loops respond again")
			}
			continue
		}
		if !n.hung.Swap(true) {
			n.log.Error("an event loop is hung: save /debug/pprof/goroutine?debug=2 for a report, and restart this node "+
				"if the other members are sound; start a single node that stores nothing only once all leases have expired", "loops", hung)
		}
		n.transferLeadership()
	}
}
