package health

import (
	"cmp"
	"fmt"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/timeconv"
)

// This file has the rules about the cluster as a whole.

// findLeader returns the leader of the latest term, which the node that was asked may be cut off from.
func (j *judge) findLeader() *member {
	c := j.status.Cluster
	term, name := c.Term, c.Leader
	for _, m := range j.members {
		r := &m.report
		knowsMore := r.Term == term && name == ""
		if r.Leader != "" && (r.Term > term || knowsMore) {
			term, name = r.Term, r.Leader
		}
	}
	leader := j.named(name)
	if leader == nil {
		return nil
	}
	// A suspended follower does not notice that its leader has stepped down or died. Term 0 means that the leader reports none.
	hasSteppedDown := leader.report.Term >= max(term, 1) && leader.report.Leader != name
	if hasSteppedDown || j.isDown(leader) {
		return nil
	}
	return leader
}

// isRaftSilent reports whether the status lacks Raft's part, which tells who votes.
func (j *judge) isRaftSilent() bool { return len(j.members) > 0 && len(j.voters()) == 0 }

func (j *judge) checkCertificates() {
	for _, warning := range j.status.Cluster.CertificateWarnings {
		f := finding{code: certificateWarning, severity: api.Warning, sharedBy: namesIn(warning), text: warning}
		if len(f.sharedBy) == 1 {
			f.member = j.named(f.sharedBy[0])
		}
		j.findings = append(j.findings, f)
	}
}

func (j *judge) checkCluster() {
	c := j.status.Cluster
	for _, mismatch := range c.Mismatches {
		if !hasCure(mismatch) {
			mismatch += "; give all members the same, and restart one only while a voter may stop"
		}
		j.add(settingsMismatch, api.Warning, nil, "settings mismatch: %s", mismatch)
	}
	if len(j.members) == 0 && j.status.ReloadError != "" {
		j.addReloadFailure(&member{}, j.status.ReloadError)
	}
	if c.PauseSeconds > 0 {
		j.add(paused, api.Critical, nil, "no key is granted for %s, because clients may hold locks from before the recovery; "+
			api.PauseAdvice, api.FormatPause(timeconv.FromSeconds(c.PauseSeconds)))
	}
	for _, m := range j.members {
		switch {
		case m.SecondCluster:
			j.add(secondCluster, api.Warning, m, "a second cluster runs at the address of %s, so a key can have two holders: "+
				"choose the cluster to keep, stop the clients of the other, and then its nodes", m)
		case m.ID == "" && !j.isRaftSilent():
			j.add(notJoined, api.Warning, m, "%s was added, but has not joined: start it with CLUSTER_JOIN=true, or remove it", m)
		}
	}
	if j.leader == nil {
		j.explainNoLeader()
	} else {
		j.checkLeader()
	}
}

func (j *judge) explainNoLeader() {
	c := j.status.Cluster
	switch {
	case c.QuorumLost:
		advice := "quorum lost: start the missing nodes or repair the network; if their data is gone for good, run `ticketing cluster recover` " +
			"once you have made sure that every node is stopped"
		if len(c.CertificateWarnings) > 0 {
			advice += "; but first correct the certificates above, because the other nodes may be serving without this one"
		}
		j.add(quorumLost, api.Critical, nil, "%s", advice)
	case len(j.members) == 0:
		j.add(noCluster, api.Critical, nil, "no cluster yet: %s", cmp.Or(c.WaitsFor, "the node is asking the others of CLUSTER_PEERS; see the log"))
	case j.isRaftSilent():
		j.add(notReady, api.Warning, j.named(c.Node), "the Raft loop of %s does not respond: check its disk and its log", c.Node)
	case j.whyNoQuorum() != "":
		j.add(noLeader, api.Critical, nil, "no leader is known, because %s", j.whyNoQuorum())
	default:
		j.add(noLeader, api.Critical, nil, "no leader is known: an election takes a second or two; if this lasts, see the members' logs")
	}
}

// whyNoQuorum returns "" if enough voters run and can write.
func (j *judge) whyNoQuorum() string {
	voters := j.voters()
	working := filter(voters, func(m *member) bool { return !m.diskHangs() && !j.has(m, memberDown) })
	if len(working) >= j.quorum() || j.isRaftSilent() {
		return ""
	}
	return fmt.Sprintf("a quorum needs %d of %d voters, and only %d can be reached and can write: repair the others", j.quorum(), len(voters), len(working))
}

func (j *judge) quorum() int { return len(j.voters())/2 + 1 }

func (j *judge) checkLeader() {
	m := j.leader
	r := &m.report
	switch {
	case r.StalledSeconds >= stalledSeconds:
		j.add(leaderStalled, api.Critical, m, "the leader %s has confirmed nothing for %s, because no quorum writes and answers in time: "+
			"repair the members' disks or the network", m, age(r.StalledSeconds))
	case m.answers && j.whyNoQuorum() != "": // a silent leader may reach members that this node does not
		j.add(leaderStalled, api.Critical, m, "the leader %s can confirm nothing, because %s", m, j.whyNoQuorum())
	case r.Leader == m.Name && !r.Serving:
		j.add(leaderStalled, api.Critical, m, "%s was elected, but does not serve yet: if this lasts, see its log", m)
	}
}

// checkReadiness runs last, because it leaves out another member's symptom whose cause is known.
func (j *judge) checkReadiness() {
	c := j.status.Cluster
	if c == nil || j.leader == nil {
		return
	}
	self := j.named(c.Node)
	if c.NotReady != "" && c.Leader != "" {
		severity := api.Warning
		if self != nil && !self.Voter {
			severity = api.Notice // as on the other members, a learner is no warning
		}
		j.add(notReady, severity, self, "not ready: %s", c.NotReady)
	}
	for _, m := range j.voters() {
		severity := api.Warning
		if !m.reports && !j.hasAskedWitnesses {
			severity = api.Notice // its last answer may be from just before it joined
		}
		why := m.whyNotReady()
		if why != "" && !j.has(m, notReady, diskHung, mtuBlackHole, packetLoss, undialable, memberDown, linkCut, noContact) {
			j.add(notReady, severity, m, "%s is not ready (%s): wait for it, and see its log if this lasts", m, why)
		}
	}
}

// whyNotReady returns "" for a member that keeps up, or does not answer.
func (m *member) whyNotReady() string {
	switch {
	case m.report.NotReady != "":
		return inThirdPerson(m.report.NotReady, m)
	case m.answers && !m.reports:
		return "it sends no report"
	}
	return ""
}
