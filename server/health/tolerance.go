package health

import (
	"math/bits"

	"ticketing.example/cluster/state"
)

// mayStop returns how many voters, whichever they are, may stop while the rest can still elect a leader that serves.
//
// The rest must include a quorum of sound voters that all reach each other. One voter that reaches a quorum is not
// enough: another may have the longer log, and refuse it the vote.
func (j *judge) mayStop() int {
	voters := j.voters()
	if j.leader == nil || j.has(j.leader, leaderStalled) || len(voters) > state.MaxMembers {
		return 0
	}
	// A set of voters is a bit mask of their indexes. partners[i] has the sound voters that are linked with voter i,
	// including itself. It is empty if that voter is not sound.
	var mayServe uint
	partners := make([]uint, len(voters))
	for i, m := range voters {
		if m.mayServe() {
			mayServe |= 1 << i
		}
		for k, other := range voters {
			if j.isSound(m) && j.isSound(other) && areLinked(m, other) {
				partners[i] |= 1 << k
			}
		}
	}
	// Try every set of running voters. elects[set] reports whether it contains a linked quorum with a voter that may
	// serve. A set's subsets come before it, so their results are known. largestFailing is the size of the largest set
	// that does not.
	quorum, largestFailing := j.quorum(), 0
	elects := make([]bool, 1<<len(voters))
	for set := range uint(len(elects)) {
		allLinked, subsetElects := true, false
		for rest := set; rest != 0; rest &= rest - 1 { // for each voter i of the set
			i := bits.TrailingZeros(rest)
			allLinked = allLinked && set&^partners[i] == 0
			subsetElects = subsetElects || elects[set&^(1<<i)]
		}
		isQuorum := allLinked && bits.OnesCount(set) >= quorum && set&mayServe != 0
		elects[set] = isQuorum || subsetElects
		if !elects[set] {
			largestFailing = max(largestFailing, bits.OnesCount(set))
		}
	}
	// Every set of more than largestFailing voters elects, so all the others may stop.
	return max(0, len(voters)-largestFailing-1)
}

// isSound reports whether a quorum can rely on a voter.
func (j *judge) isSound(m *member) bool {
	exitsSoon := m.report.Stopping || m.report.DataGone || isDiskFull(m.Health)
	keepsUp := !m.diskStalls() && !j.losesHeavily(m) && m.whyNotReady() == ""
	runs := m.answers && !j.mayHaveJustStopped(m)
	return runs && keepsUp && !exitsSoon
}

// losesHeavily reports whether m is a follower with a very lossy link. Only its link to the leader is busy enough to
// show loss, so its other links must be presumed as bad.
func (j *judge) losesHeavily(m *member) bool {
	return m != j.leader && len(j.peersWith(m, link.isTooLossy)) > 0
}

// mayHaveJustStopped reports whether the node that was asked has just lost contact with m. The reports of the others,
// and that of m, may be from before, and would make a stop look like one cut link.
func (j *judge) mayHaveJustStopped(m *member) bool {
	self := j.named(j.status.Cluster.Node)
	if self == nil {
		return false
	}
	l, _ := linkOf(self, m)
	return l.isBroken() && !l.isSettled()
}

// mayServe reports whether a voter would serve clients as the leader.
func (m *member) mayServe() bool {
	return m.Unfit == "" && !m.report.HungLoop && !m.report.CertificateExpired
}

// areLinked reports whether two members reach each other, as far as they tell.
func areLinked(a, b *member) bool {
	l, _ := linkOf(a, b)
	works := func(l link) bool { return !l.isBroken() && !l.isTooSlow() }
	return works(l) && works(l.reverse())
}
