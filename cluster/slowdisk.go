package cluster

import (
	"context"
	"slices"
	"time"

	"ticketing.example/cluster/core"
)

const (
	// A disk is clearly faster if a write takes a third of the time, and this much
	// less.
	fasterBy = 2 * time.Millisecond

	// slowFor is at how many looks in a row that must be so.
	slowFor = int(3 * time.Second / helloEvery)

	handOverTimeout = 2 * time.Second
)

// maybeHandOver gives the lead away if another node's disk has been clearly faster
// for a while: every grant waits for the leader's disk. The median follows slowly if each write
// takes long, so a lag of maxDiskLag is enough too.
func (l *links) maybeHandOver() {
	n, v := l.node, l.node.view.Load()
	if lag := time.Duration(n.writing.lag.Load()); v.Role == core.Leading && lag >= maxDiskLag && !l.handingOver.Load() {
		n.log.Warn("slow disk: transferring leadership", "lag", lag)
		l.handOver("")
		return
	}
	own := time.Duration(n.meter.median.Load())
	var best *peer
	for _, p := range l.known {
		sync := l.said(p).Sync
		if p.silent == 0 && sync > 0 && sync*3 < own && sync+fasterBy < own && slices.Contains(v.Voters, p.member.ID) &&
			n.whyUnfit(p.member.ID) == "" && (best == nil || sync < l.said(best).Sync) {
			best = p
		}
	}
	if v.Role != core.Leading || best == nil {
		l.slower = 0
		return
	}
	if l.slower++; l.slower < slowFor {
		return
	}
	l.slower = 0
	n.log.Warn("slow disk: transferring leadership", "sync", own, "node", best.member.Name, "its_sync", l.said(best).Sync)
	l.handOver(best.member.Name)
}

// handOver transfers leadership in the background; without a name, to the voter with the longest log.
func (l *links) handOver(name string) {
	n := l.node
	l.handingOver.Store(true)
	go func() {
		defer l.handingOver.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout)
		defer cancel()
		if err := n.Transfer(ctx, name); err != nil {
			n.log.Warn("leadership transfer failed", "node", name, "error", err)
		}
	}()
}
