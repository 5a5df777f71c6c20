package health

import (
	"cmp"
	"slices"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/printable"
)

// This file has the rules about links that work, but are lossy or slow.

func (l link) isLossy() bool     { return l.Loss >= maxLoss && l.LossySeconds >= lossySeconds }
func (l link) isTooLossy() bool  { return l.isLossy() && l.Loss >= heavyLoss }
func (l link) hasSomeLoss() bool { return l.LossySeconds >= someLossSeconds }
func (l link) isSlow() bool      { return !l.isSilent() && l.RoundTripSeconds > slowRoundTripSeconds }
func (l link) isTooSlow() bool   { return l.RoundTripSeconds > maxRoundTripSeconds }

// peersWith returns the members whose link with m has a flaw in either direction.
func (j *judge) peersWith(m *member, flaw func(link) bool) []*member {
	return filter(j.members, func(other *member) bool {
		l, _ := linkOf(m, other)
		return flaw(l) || flaw(l.reverse())
	})
}

// suspect returns the end of a link that has the flaw on more of its links. In a tie, that is not the leader, whose other
// links are in use and would show it.
func (j *judge) suspect(l link, flaw func(link) bool) (m *member, peers []*member) {
	ofFrom, ofTo := j.peersWith(l.from, flaw), j.peersWith(l.to, flaw)
	tieSparesLeader := len(ofFrom) == len(ofTo) && l.to == j.leader
	if len(ofFrom) > len(ofTo) || tieSparesLeader {
		return l.from, ofFrom
	}
	return l.to, ofTo
}

func (j *judge) checkLoss() {
	lossy := j.links(link.isLossy)
	slices.SortStableFunc(lossy, func(a, b link) int { return cmp.Compare(b.Loss, a.Loss) })
	for _, l := range lossy {
		m, peers := j.suspect(l, link.hasSomeLoss)
		switch {
		case j.has(m, packetLoss):
		case len(peers) == 1:
			j.addLink(packetLoss, api.Warning, m, peers[0], "the link between %s and %s loses %.0f %% of its packets: check the network of %[1]s, then the path to %[2]s",
				m, peers[0], 100*l.Loss)
		case m == j.leader:
			j.add(packetLoss, api.Warning, m, "%s loses up to %.0f %% of the packets on its links to %s: repair its network; "+
				"until then, run `ticketing cluster transfer` if the networks of the others are sound",
				m, 100*l.Loss, list(peers))
		default:
			j.add(packetLoss, api.Warning, m, "%s loses up to %.0f %% of the packets on its links to %s: repair its network", m, 100*l.Loss, list(peers))
		}
	}
}

// checkRoundTrips warns only of a link that is too slow for a leader, because members may be far apart on purpose.
func (j *judge) checkRoundTrips() {
	slow := j.links(link.isSlow)
	slices.SortStableFunc(slow, func(a, b link) int { return cmp.Compare(b.RoundTripSeconds, a.RoundTripSeconds) })
	for _, l := range slow {
		if j.has(l.from, slowNetwork) || j.has(l.to, slowNetwork) {
			continue
		}
		severity := api.Notice
		if l.isTooSlow() {
			severity = api.Warning
		}
		m, peers := j.suspect(l, link.isSlow)
		j.add(slowNetwork, severity, m, "a round trip from %s to %s takes up to %s: repair the network, or place the nodes closer together",
			m, list(peers), printable.Millis(l.RoundTripSeconds))
	}
}

// QuorumRoundTrip returns the seconds in which the member that made a status reaches a quorum, or 0 if it reaches none.
// status must be that of a member, not of a single node.
func QuorumRoundTrip(status *api.Status) float64 {
	j := &judge{status: status, members: membersOf(status, nil)}
	self := j.named(status.Cluster.Node)
	if self == nil {
		return 0
	}
	return j.quorumRoundTrip(self)
}

// quorumRoundTrip returns the seconds that the network alone adds to a commit of m, or 0 if m reaches no quorum.
func (j *judge) quorumRoundTrip(m *member) float64 {
	trips := []float64{0} // to itself
	for _, voter := range j.voters() {
		if l, known := linkOf(m, voter); known && !l.isBroken() {
			trips = append(trips, l.RoundTripSeconds)
		}
	}
	if len(trips) < j.quorum() {
		return 0
	}
	slices.Sort(trips)
	return trips[j.quorum()-1]
}
