package cluster

import (
	"slices"
	"time"

	"ticketing.example/cluster/core"
)

// Every grant waits for the leader's disk, so a leader with a slow disk gives up leadership. A stall is a write
// that takes minStall or longer. A write lags if it takes more than slowWriteFactor times as long as on a quorum of
// followers. Voters report their timings in periodic hellos (hello.go). There are four triggers, in this order:
//
//  1. One write exceeds leaderWriteTimeout. Heartbeats stop, and the followers elect another leader
//     (heartbeater.go). Only this works while a write hangs, because a transfer needs the leader's disk.
//  2. The disk is stalling, and another voter's has recently stalled much less. Leadership is transferred to
//     that voter (steadierDisk in stalls.go).
//  3. Consecutive writes have lagged for maxDiskLag. Leadership is transferred to the voter with the longest
//     log. The median of trigger 4 reacts too slowly if every write takes long.
//  4. Another voter's median sync time has been clearly lower for minSlowChecks. Leadership is transferred to
//     that voter (fasterDisk).
//
// Trigger 4 does not count the time that the leader has waited for a CPU (cpuwait.go). The others do: that time is
// only an estimate, and writes as slow as theirs endanger leases, whatever the cause.

const (
	// A disk is clearly faster if its writes take less than a third of the time, and at least fasterBy less.
	fasterBy = 2 * time.Millisecond

	// minSlowChecks is how many consecutive checks must find a clearly faster disk.
	minSlowChecks = int(3 * time.Second / helloInterval)

	// transferBackoff is how long a node is skipped after a failed transfer to it. It may be far behind or
	// disconnected, and each attempt delays grants.
	transferBackoff = 10 * time.Second
)

// isFaster reports whether one median sync time is clearly below another. 0 means unknown.
func isFaster(sync, than time.Duration) bool {
	return sync > 0 && sync*3 < than && sync+fasterBy < than
}

// fasterDisk returns the fastest candidate that is clearly faster than the leader, or nil. It skips one whose
// recent stalls exceed the leader's by maxDiskLag/2 or more, which would soon transfer leadership back.
func fasterDisk(ownSync, ownStalled time.Duration, candidates []*hello) (best *hello) {
	for _, c := range candidates {
		if isFaster(c.Sync, ownSync) && (c.Stalled == nil || *c.Stalled < ownStalled+maxDiskLag/2) && (best == nil || c.Sync < best.Sync) {
			best = c
		}
	}
	return best
}

// candidates returns the latest hellos of the other voters that are reachable and fit to lead (settings.go).
func (l *links) candidates(v *view) (all []*hello) {
	for name, p := range l.known {
		if at, failed := l.failedTransfers.Load(name); failed && time.Since(at.(time.Time)) < transferBackoff {
			continue
		}
		if info, id := l.infoOf(p), p.member.ID; p.failures == 0 && info.ID == id && slices.Contains(v.Voters, id) && l.node.whyUnfit(id) == "" {
			all = append(all, &info.hello)
		}
	}
	return all
}

// maybeTransferForSlowDisk checks triggers 2 to 4, once per round of hellos.
func (l *links) maybeTransferForSlowDisk() {
	n, v := l.node, l.node.view.Load()
	if v.Role != core.Leading || l.transferring.Load() {
		l.slowChecks = 0
		return
	}
	stalls, own, candidates := n.diskWrites.history(), time.Duration(n.meter.medianSync.Load()), l.candidates(v)
	now := time.Now()
	if best := steadierDisk(now, stalls, own, candidates); best != nil {
		n.log.Warn("slow disk: transferring leadership", "stalled", stalls.total(now), "node", best.Node, "its_stalled", best.stalledAtMost())
		l.startTransfer(best.Node)
		return
	}
	if lag := time.Duration(n.diskWrites.lag.Load()); lag >= maxDiskLag {
		n.log.Warn("slow disk: transferring leadership", "lag", lag)
		l.startTransfer("")
		return
	}
	best := fasterDisk(own-time.Duration(n.meter.cpuInSync.Load()), stalls.total(now), candidates)
	if best == nil {
		l.slowChecks = 0
		return
	}
	if l.slowChecks++; l.slowChecks < minSlowChecks {
		return
	}
	l.slowChecks = 0
	n.log.Warn("slow disk: transferring leadership", "sync", own, "node", best.Node, "its_sync", best.Sync)
	l.startTransfer(best.Node)
}

// startTransfer transfers leadership in the background. An empty name lets Transfer choose. It sets no
// timeout, because the leader's own stall would use it up; the core aborts a slow transfer by itself.
func (l *links) startTransfer(name string) {
	n := l.node
	l.transferring.Store(true)
	go func() {
		defer l.transferring.Store(false)
		if err := n.Transfer(l.ctx, name); err != nil && l.ctx.Err() == nil {
			l.failedTransfers.Store(name, time.Now())
			n.log.Warn("leadership transfer failed", "node", name, "error", err)
		}
	}()
}
