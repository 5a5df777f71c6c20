package main

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"

	"ticketing.example/cluster/replica"
)

// writeCluster writes what a node knows of its cluster as tables.
func writeCluster(out io.Writer, s *replica.Status) error {
	var text bytes.Buffer
	what := "knows no leader"
	switch {
	case s.Serving:
		what = "leads"
	case s.Leader == s.Node && s.Leader != "":
		what = "is the leader, and does not serve yet"
	case s.Leader != "":
		what = "follows " + s.Leader
	}
	fmt.Fprintln(&text, oneLine(fmt.Sprintf("cluster %s: %s %s, term %d", s.Cluster, s.Node, what, s.Term)))
	if took := commitSeconds(s); took > 0 {
		fmt.Fprintf(&text, "commit time: %s (mean of the last 10 s)\n", millis(took))
	}
	table(&text, func(row func(cells ...any)) {
		row("COMMIT INDEX", "APPLIED", "SNAPSHOT", "KEYS", "LAST TOKEN", "PROPOSALS", "ELECTIONS WON", "LEADERS SEEN")
		row(s.Commit, s.Applied, s.SnapshotIndex, s.Keys, s.Token, s.Counts.Proposals, s.Counts.Elections, s.Counts.Leaders)
	})
	table(&text, func(row func(cells ...any)) {
		row("MEMBER", "ROLE", "PEER", "CLIENTS", "LAST ANSWER", "ENTRIES BEHIND", "DISK WRITE", "DISK FREE", "ROUND TRIP", "CPU WAIT")
		for i := range s.Members {
			m := &s.Members[i]
			role := roleOf(m, s)
			h := m.Health
			if h == nil {
				row(m.Name, role, m.Peer, m.Client, "never", "-", "-", "-", "-", "-")
				continue
			}
			answer, write, free, trip, cpu := "now", "-", "-", "-", "-"
			if !answers(m) {
				answer = seconds(h.SilentSeconds) + " ago"
			}
			if h.WriteSeconds > 0 {
				write = millis(h.WriteSeconds)
			}
			if cell, _ := describeDiskFault(m); cell != "" { // the median has only writes that have finished
				write = cell
			}
			if h.DiskSize > 0 {
				free = fmt.Sprintf("%.1f GB, %d %%", float64(h.DiskFree)/1e9, h.DiskFree*100/h.DiskSize)
			}
			if h.RoundTripSeconds > 0 {
				trip = millis(h.RoundTripSeconds)
			}
			if h.CPUWaitSeconds != nil {
				cpu = millis(*h.CPUWaitSeconds)
			}
			row(m.Name, role, m.Peer, m.Client, answer, h.Behind, write, free, trip, cpu)
		}
	})
	var slots []string
	for _, m := range s.Members {
		if m.Slot != nil {
			slots = append(slots, fmt.Sprintf("%s=%d", m.Name, *m.Slot))
		}
	}
	if slots != nil {
		fmt.Fprintf(&text, "\nprotocol 3 slots: %s\n", oneLine(strings.Join(slots, " ")))
	}
	if names := withoutDiskReport(s); len(names) > 0 {
		fmt.Fprintf(&text, "\nunknown whether the disk hangs, because an older release does not report that: %s\n", oneLine(strings.Join(names, ", ")))
	}
	for _, line := range clusterWarnings(s) {
		fmt.Fprintf(&text, "\n%s\n", oneLine(line))
	}
	_, err := out.Write(text.Bytes())
	return err
}

// describeDiskFault returns a member's DISK WRITE and its warning, or nothing if its disk has no known fault.
func describeDiskFault(m *replica.Member) (cell, warning string) {
	h := m.Health
	if h == nil || !hasDiskReport(h) {
		return "", ""
	}
	const cure = "; check the disk of its CLUSTER_DATA_DIR"
	switch h.DiskFault {
	case "hung":
		age := seconds(*h.WritingSeconds)
		return "hung for " + age, "the disk of " + m.Name + " hangs: a log write has been in flight for " + age + cure
	case "slow":
		age := seconds(*h.StallSeconds)
		return "slow for " + age, "the disk of " + m.Name + " is slow: for " + age + ", log writes have taken 1 s or more" + cure
	case "snapshot_hung":
		age := seconds(*h.SnapshotSeconds)
		return "snapshot hung for " + age, "a snapshot of " + m.Name + " hangs: it has been in flight for " + age + ", and the log grows in memory and on disk" + cure
	}
	return "", ""
}

// hasDiskReport reports whether a member's health has the ages of its writes, which releases up to 0.8.0 lack.
func hasDiskReport(h *replica.Health) bool {
	return h.WritingSeconds != nil && h.StallSeconds != nil && h.SnapshotSeconds != nil
}

// withoutDiskReport returns the members that answer, but do not report their writes in flight. It returns none if the
// node of s is that old itself, because that node passes on no member's report.
func withoutDiskReport(s *replica.Status) (names []string) {
	for _, m := range s.Members {
		if !answers(&m) || hasDiskReport(m.Health) {
			continue
		}
		if m.Name == s.Node {
			return nil
		}
		names = append(names, m.Name)
	}
	return names
}

// answers reports whether a member answers the node's health checks, which come twice a second.
func answers(m *replica.Member) bool { return m.Health != nil && m.Health.SilentSeconds < 2 }

// roleOf returns a member's role as far as the node of s knows it. A silent voter may be down, or may lead behind a
// network partition.
func roleOf(m *replica.Member, s *replica.Status) string {
	switch {
	case m.Name == s.Leader:
		return "leader"
	case m.ID == "": // added, but not joined yet
		return "awaited"
	case !m.Voter:
		return "learner"
	case !answers(m):
		return "unknown"
	}
	return "follower"
}

// commitSeconds returns the leader's recent commit time, or 0 if that is unknown.
func commitSeconds(s *replica.Status) float64 {
	for _, m := range s.Members {
		if m.Name == s.Leader && m.Health != nil {
			return m.Health.CommitSeconds
		}
	}
	return 0
}

func millis(seconds float64) string { return fmt.Sprintf("%.1f ms", seconds*1000) }

// The dashboard and the alerts have the same thresholds.
const (
	slowCommitSeconds  = 0.1
	longCPUWaitSeconds = 0.02
)

// clusterWarnings lists what an operator should act on.
func clusterWarnings(s *replica.Status) (lines []string) {
	lines = slices.Clone(s.CertificateWarnings) // first, because an expired certificate can be why the quorum is lost
	for _, m := range s.Members {
		if _, warning := describeDiskFault(&m); warning != "" {
			lines = append(lines, warning)
		}
	}
	switch {
	case s.QuorumLost:
		advice := "quorum lost: start the missing nodes or repair the network; if their data is gone for good, run `ticketing cluster recover`"
		if len(s.CertificateWarnings) > 0 {
			advice += "; but first correct the certificates above, because the other nodes may be serving without this one"
		}
		lines = append(lines, advice)
	case len(s.Members) == 0 && s.Leader == "":
		lines = append(lines, "no cluster yet: a new one bootstraps once every node of CLUSTER_PEERS is reachable, and a joining node needs a running member; see the log")
	case s.NotReady != "" && s.Leader != "":
		lines = append(lines, "not ready: "+s.NotReady)
	}
	if s.PauseSeconds > 0 {
		lines = append(lines, "no key is granted for "+seconds(s.PauseSeconds)+", because clients may hold locks from before the recovery; `ticketing resume` cancels the pause")
	}
	for _, mismatch := range s.Mismatches {
		lines = append(lines, "settings mismatch: "+mismatch)
	}
	if took := commitSeconds(s); took > slowCommitSeconds {
		lines = append(lines, "slow commits: each grant waits "+millis(took)+" or more; see CPU WAIT, then DISK WRITE and ROUND TRIP in `ticketing cluster status`")
	}
	for _, m := range s.Members {
		if h := m.Health; h != nil && h.CPUWaitSeconds != nil && *h.CPUWaitSeconds > longCPUWaitSeconds {
			lines = append(lines, m.Name+" is short of CPU, which can also make its disk and network look slow: raise its CPU limit, or move other work off its host")
		}
		if m.Unfit != "" {
			lines = append(lines, m.Name+" does not serve clients: "+m.Unfit)
		}
		if m.ReloadError != "" {
			lines = append(lines, reloadWarning(m.Name, m.ReloadError))
		}
	}
	return lines
}

func reloadWarning(node, why string) string {
	return "reload failed on " + node + ", so previous secrets, rules or certificates are still in use: " + why
}
