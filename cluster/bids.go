package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"

	"ticketing.example/cluster/internal/storage"
)

// updateBids places or withdraws this node's bid, and chooses the bid to back. Of several bidders, the first by name
// wins. It returns this node's bid, or 0.
func (l *links) updateBids(wantsToBid bool) uint64 {
	state := &l.node.bootstrap
	bid, backs := state.currentBids()
	var rival *peerInfo
	for _, name := range slices.Sorted(maps.Keys(l.known)) {
		p := l.known[name]
		switch info := l.infoOf(p); {
		case backs != 0 && info.ID != 0 && !info.Empty: // the bid may have succeeded
			return 0
		case info.Bid == 0:
		case info.Bid == backs: // also if the bidder is unreachable, because it may have written its snapshot
			return 0
		case rival == nil && p.failures == 0:
			rival = info
		}
	}
	switch {
	case wantsToBid && (rival == nil || l.node.cfg.Node < rival.Node):
		if bid == 0 {
			bid, l.lastBid = storage.UniqueNumber(), time.Now()
		}
		backs = bid
	case rival != nil:
		bid, backs = 0, rival.Bid
	default:
		bid, backs = 0, 0
	}
	state.setBids(bid, backs)
	return bid
}

// votersNotBacking returns the names of the other voters that do not back a bid.
func (l *links) votersNotBacking(initial *initialCluster, bid uint64) (names []string) {
	for _, m := range initial.members {
		isOtherVoter := m.ID != 0 && m.ID != l.node.id
		if isOtherVoter && l.infoOf(l.known[m.Name]).Backs != bid {
			names = append(names, m.Name)
		}
	}
	return names
}

// whyNotBacked returns "" while the bidding may still be in progress. A node learns of a bid only by asking the bidder.
func (l *links) whyNotBacked(bid uint64, undecided []string) string {
	if bidder := l.silentBidder(); bidder != "" {
		return "node " + bidder + " may have bootstrapped the cluster, and cannot be reached: start it; " +
			"if it is lost for good, restart the other nodes"
	}
	if bid == 0 || time.Since(l.lastBid) < missingAfter {
		return ""
	}
	return "not all nodes have agreed to the bootstrap: check that " + strings.Join(undecided, ", ") +
		" can reach this node at " + l.node.cfg.peerAddr() + ", and see their logs"
}

// silentBidder returns the name of a node that has bid and no longer answers, or "".
func (l *links) silentBidder() string {
	for name, p := range l.known {
		if p.failures != 0 && l.infoOf(p).Bid != 0 {
			return name
		}
	}
	return ""
}
