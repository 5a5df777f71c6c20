package cluster

import (
	"slices"
	"time"

	"ticketing.example/cluster/core"
)

// Every grant waits for the leader's disk, so a leader leaves a slow one. Four triggers decide that, in this order:
//
//  1. One write outlasts leaderWriteTimeout: the stand-in sends no more heartbeats, and the followers elect another
//     leader (heartbeater.go). Only this works while a write hangs, because a transfer needs the leader's disk.
//  2. The disk stalls now, and another has stalled clearly less of late: a transfer to that one (steadierDisk, stalls.go).
//  3. The disk has lagged behind a quorum of followers for maxDiskLag: a transfer to the longest log. The median of
//     the next trigger follows too slowly if each write takes long.
//  4. Another disk's median sync has been clearly faster for minSlowChecks: a transfer to that one (fasterDisk).

const (
	// A disk is clearly faster if a write takes a third of the time, and this much
	// less.
	fasterBy = 2 * time.Millisecond

	// minSlowChecks is at how many looks in a row that must be so.
	minSlowChecks = int(3 * time.Second / helloInterval)

	// transferBackoff is how long a node is no candidate after a transfer to it has failed. It may be far
	// behind or lack a wire, and each attempt holds up grants.
	transferBackoff = 10 * time.Second
)

// isFaster reports whether one median sync time is clearly below another; 0 is an unknown one.
func isFaster(sync, than time.Duration) bool {
	return sync > 0 && sync*3 < than && sync+fasterBy < than
}

// fasterDisk returns the fastest candidate that is clearly faster than the leader, or nil. It passes
// over one that stalls much more, which would soon hand leadership back.
func fasterDisk(ownSync, ownStalled time.Duration, candidates []*hello) (best *hello) {
	for _, c := range candidates {
		if isFaster(c.Sync, ownSync) && (c.Stalled == nil || *c.Stalled < ownStalled+maxDiskLag/2) && (best == nil || c.Sync < best.Sync) {
			best = c
		}
	}
	return best
}

// candidates returns what the other voters have said that answer and are fit to lead.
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

// maybeTransferForSlowDisk checks the last three triggers.
func (l *links) maybeTransferForSlowDisk() {
	n, v := l.node, l.node.view.Load()
	if v.Role != core.Leading || l.transferring.Load() {
		l.slowChecks = 0
		return
	}
	stalls, own, candidates := n.writing.history(), time.Duration(n.meter.medianSync.Load()), l.candidates(v)
	now := time.Now()
	if best := steadierDisk(now, stalls, own, candidates); best != nil {
		n.log.Warn("slow disk: transferring leadership", "stalled", stalls.total(now), "node", best.Node, "its_stalled", best.stalledAtMost())
		l.startTransfer(best.Node)
		return
	}
	if lag := time.Duration(n.writing.lag.Load()); lag >= maxDiskLag {
		n.log.Warn("slow disk: transferring leadership", "lag", lag)
		l.startTransfer("")
		return
	}
	best := fasterDisk(own, stalls.total(now), candidates)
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

// startTransfer transfers leadership in the background; without a name, to the voter with the longest log.
// It has no timeout, which the leader's own stall would use up: the core gives up a transfer by itself.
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
