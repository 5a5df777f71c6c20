package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"

	"ticketing.example/cluster/internal/storage"
)

// Several nodes may get the order to bootstrap at once, and must not write different first snapshots. So a node bids
// first, with a random number in its hellos, and writes only once every node that is to vote backs that bid. A node
// backs one bid at a time, until the bidder itself withdraws it.
// A node learns of a bid only by asking the bidder, so it does not begin to back one that it cannot reach.

const (
	noBid    = 0               // in place of a bid's number, in bootstrapState and in a hello
	quietBid = 3 * time.Second // how long a bidder waits for backing before it says whose is missing
)

// updateBids places or withdraws this node's bid, and chooses the bid to back. Of several bidders, the first by name
// wins. It returns the bid on which this node may act, or noBid.
func (l *links) updateBids(wantsToBid bool) uint64 {
	state := &l.node.bootstrap
	bid, backs := state.currentBids()
	peers := l.node.peers.Load()
	if backs != noBid && l.mustKeepBacking(peers, backs) {
		return noBid // the stored bids stay as they are
	}
	rival := l.firstRival(peers)
	precedesRivals := rival == nil || l.node.cfg.Node < rival.Node
	switch {
	case wantsToBid && precedesRivals:
		if bid == noBid {
			bid = storage.UniqueNumber()
			l.lastBid = time.Now()
		}
		backs = bid
	case rival != nil:
		bid, backs = noBid, rival.Bid
	default:
		bid, backs = noBid, noBid
	}
	state.setBids(bid, backs)
	return bid
}

// mustKeepBacking reports whether the backed bid may have succeeded, or still can: a peer has data, or has not withdrawn
// that bid. This holds for an unreachable bidder too, which may have written its snapshot.
func (l *links) mustKeepBacking(peers *peerTable, backs uint64) bool {
	for _, p := range l.known {
		info := peers.named(p.member.Name)
		peerHasData := info.ID != 0 && !info.Empty
		if peerHasData || info.Bid == backs {
			return true
		}
	}
	return false
}

// firstRival returns the first other bidder by name that still answers, or nil.
func (l *links) firstRival(peers *peerTable) *peerInfo {
	for _, name := range slices.Sorted(maps.Keys(l.known)) {
		p := l.known[name]
		info := peers.named(p.member.Name)
		if info.Bid != noBid && p.failures == 0 {
			return info
		}
	}
	return nil
}

// checkBacking returns a wait unless this node has a bid, and all other voters back it.
func (l *links) checkBacking(initial *initialCluster, bid uint64) *bootstrapWait {
	undecided := l.votersNotBacking(initial, bid)
	if bid != noBid && len(undecided) == 0 {
		return nil
	}
	if bidder := l.silentBidder(); bidder != "" {
		reason := "node " + bidder + " may have bootstrapped the cluster, and cannot be reached: start it; " +
			"if it is lost for good, restart the other nodes"
		return &bootstrapWait{kind: waitForNodes, reason: reason}
	}
	if bid == noBid || time.Since(l.lastBid) < quietBid {
		return &bootstrapWait{kind: waitInProgress}
	}
	reason := "not all nodes have agreed to the bootstrap: check that " + strings.Join(undecided, ", ") +
		" can reach this node at " + l.node.cfg.peerAddr() + ", and see their logs"
	return &bootstrapWait{kind: waitForNodes, reason: reason}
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

// silentBidder returns the name of a node that has bid and no longer answers, or "".
func (l *links) silentBidder() string {
	for name, p := range l.known {
		if p.failures != 0 && l.infoOf(p).Bid != noBid {
			return name
		}
	}
	return ""
}
