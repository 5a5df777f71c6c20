package admin

import "ticketing.example/internal/replica"

// Metrics of cluster mode; a single node has none of them.
var (
	leadsDesc         = desc("cluster_leads", "1 while this node leads and executes requests.")
	leaderKnownDesc   = desc("cluster_leader_known", "1 while this node knows a leader.")
	termDesc          = desc("cluster_term", "Current Raft term.")
	commitDesc        = desc("cluster_commit_index", "Raft commit index.")
	appliedDesc       = desc("cluster_applied_index", "Raft applied index.")
	snapshotIndexDesc = desc("cluster_snapshot_index", "Index of the last snapshot.")
	stateKeysDesc     = desc("cluster_keys", "Keys that are held in the replicated state.")
	lastTokenDesc     = desc("cluster_last_token", "The last token that was granted.")

	mismatchesDesc = desc("cluster_settings_mismatches", "Settings that differ between members: AUTH_SECRET (set or not, and the accepted secrets), ACCESS_FILE, MAX_HOLD, ADMIN_REQUIRE_TOKEN and TLS for clients. Also nodes of another cluster at a member's address.")
	peerCertDesc   = desc("cluster_certificate_not_after_timestamp_seconds", "When the peer certificate that this node presents, or its CA, expires.")

	membersDesc      = desc("cluster_members", "Members by their vote: voter, or learner while they catch up.", "vote")
	memberActiveDesc = desc("cluster_member_active", "1 if the member was recently reachable. Leader only.", "member")
	memberMatchDesc  = desc("cluster_member_match_index", "Last index known to be durable on the member. Leader only.", "member")
	reachableDesc    = desc("cluster_member_reachable", "1 if the member's peer port has answered this node in the last 5 seconds.", "member")

	proposalsDesc = desc("cluster_proposals_total", "Entries that this node proposed as leader.")
	turnsDesc     = desc("cluster_turns_total", "Event loop turns batched into proposals.")
	readsDesc     = desc("cluster_reads_total", "Quorum checks of this node's leadership.")
	droppedDesc   = desc("cluster_dropped_turns_total", "Turns dropped because leadership was lost.")
	electionsDesc = desc("cluster_elections_total", "Elections that this node has won.")
	leadersDesc   = desc("cluster_leader_changes_total", "Leader changes seen by this node.")
	misfitsDesc   = desc("cluster_misfits_total", "Entries inconsistent with the state. Report these as bugs.")
	snapshotsDesc = desc("cluster_snapshots_total", "Snapshots that this node has written.")
	diskFreeDesc  = desc("cluster_disk_free_bytes", "Free space on the data file system.")
	diskSizeDesc  = desc("cluster_disk_size_bytes", "Size of the data file system.")
	fsyncDesc     = desc("cluster_fsync_seconds", "Latency of Raft log writes, including fsync.")

	writeAgeDesc  = desc("cluster_member_write_age_seconds", "Age of the member's write in flight to its log or its snapshot; 0 if there is none.", "member", "file")
	diskStallDesc = desc("cluster_member_disk_stall_seconds", "For how long the member's log writes have kept taking 1 s or more, the one in flight included.", "member")

	commitTimeDesc = desc("cluster_commit_seconds", "Time from a proposal to its commit, which every grant and release waits for. Only the leader adds to it.")
	roundTripDesc  = desc("cluster_member_round_trip_seconds", "Shortest recent round trip from this node to the member; 0 to itself.", "member")
	cpuWaitDesc    = desc("cluster_cpu_wait_seconds", "Recent mean time that this node waits for a CPU when it wakes.")
)

// unreachableAfterSeconds spans ten health checks of a member, so that one late reply does not count.
const unreachableAfterSeconds = 5

func (s sink) cluster(c *replica.Status) {
	s.gauge(leadsDesc, oneIf(c.Serving))
	s.gauge(leaderKnownDesc, oneIf(c.Leader != ""))
	s.gauge(mismatchesDesc, float64(len(c.Mismatches)))
	if !c.CertificateExpires.IsZero() {
		s.gauge(peerCertDesc, float64(c.CertificateExpires.Unix()))
	}
	s.gauge(termDesc, float64(c.Term))
	s.gauge(commitDesc, float64(c.Commit))
	s.gauge(appliedDesc, float64(c.Applied))
	s.gauge(snapshotIndexDesc, float64(c.SnapshotIndex))
	s.gauge(stateKeysDesc, float64(c.Keys))
	s.gauge(lastTokenDesc, float64(c.Token))
	voters := 0
	for i := range c.Members {
		m := &c.Members[i]
		if m.Voter {
			voters++
		}
		s.member(m, m.Name == c.Node)
	}
	s.gauge(membersDesc, float64(voters), "voter")
	s.gauge(membersDesc, float64(len(c.Members)-voters), "learner")
	s.counter(proposalsDesc, c.Counts.Proposals)
	s.counter(turnsDesc, c.Counts.Turns)
	s.counter(readsDesc, c.Counts.Reads)
	s.counter(droppedDesc, c.Counts.Dropped)
	s.counter(electionsDesc, c.Counts.Elections)
	s.counter(leadersDesc, c.Counts.Leaders)
	s.counter(misfitsDesc, c.Counts.Misfits)
	s.counter(snapshotsDesc, c.Counts.Snapshots)
	s.ch <- secondsHistogram(fsyncDesc, &c.Fsync)
	s.ch <- secondsHistogram(commitTimeDesc, &c.Commits)
}

// member sends the metrics of one member. isSelf says that it is this node.
func (s sink) member(m *replica.Member, isSelf bool) {
	if m.Active != nil {
		s.gauge(memberActiveDesc, oneIf(*m.Active), m.Name)
	}
	if m.Match != nil {
		s.gauge(memberMatchDesc, float64(*m.Match), m.Name)
	}
	if m.ID != "" { // a member without an ID has not joined yet
		s.gauge(reachableDesc, oneIf(m.Health != nil && m.Health.SilentSeconds < unreachableAfterSeconds), m.Name)
	}
	if m.Health != nil && (m.Health.RoundTripSeconds > 0 || isSelf) {
		s.gauge(roundTripDesc, m.Health.RoundTripSeconds, m.Name)
	}
	if h := m.Health; h != nil && h.StallSeconds != nil { // a member reports all three, or none if its release is old
		s.gauge(writeAgeDesc, *h.WritingSeconds, m.Name, "log")
		s.gauge(writeAgeDesc, *h.SnapshotSeconds, m.Name, "snapshot")
		s.gauge(diskStallDesc, *h.StallSeconds, m.Name)
	}
	if isSelf && m.Health != nil && m.Health.CPUWaitSeconds != nil {
		s.gauge(cpuWaitDesc, *m.Health.CPUWaitSeconds)
	}
	if isSelf && m.Health != nil && m.Health.DiskSize > 0 {
		s.gauge(diskFreeDesc, float64(m.Health.DiskFree))
		s.gauge(diskSizeDesc, float64(m.Health.DiskSize))
	}
}
