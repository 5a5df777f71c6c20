package main

import (
	"bytes"
	"fmt"
	"io"
	"strings"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/printable"
	"ticketing.example/internal/replica"
	"ticketing.example/server/health"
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
		fmt.Fprintf(&text, "commit time: %s (mean of the last 10 s)\n", printable.Millis(took))
	}
	table(&text, func(row func(cells ...any)) {
		row("COMMIT INDEX", "APPLIED", "SNAPSHOT", "KEYS", "LAST TOKEN", "PROPOSALS", "ELECTIONS WON", "LEADERS SEEN")
		row(s.Commit, s.Applied, s.SnapshotIndex, s.Keys, s.Token, s.Counts.Proposals, s.Counts.Elections, s.Counts.Leaders)
	})
	table(&text, func(row func(cells ...any)) {
		row("MEMBER", "ROLE", "PEER", "CLIENTS", "LAST ANSWER", "ENTRIES BEHIND", "DISK WRITE", "DISK FREE", "ROUND TRIP", "CPU WAIT")
		for i := range s.Members {
			m := &s.Members[i]
			role := health.Role(m, s.Leader)
			h := m.Health
			if h == nil {
				row(m.Name, role, m.Peer, m.Client, "never", "-", "-", "-", "-", "-")
				continue
			}
			answer := "now"
			write, free, trip, cpu := "-", "-", "-", "-"
			if !health.Answers(m) {
				answer = printable.Seconds(h.SilentSeconds) + " ago"
			}
			if h.WriteSeconds > 0 {
				write = printable.Millis(h.WriteSeconds)
			}
			if age := health.DiskFaultAge(h); age != "" { // the median has only writes that have finished
				write = strings.ReplaceAll(h.DiskFault, "_", " ") + " for " + age
			}
			if h.DiskSize > 0 {
				free = fmt.Sprintf("%.1f GB, %d %%", float64(h.DiskFree)/1e9, h.DiskFree*100/h.DiskSize)
			}
			if h.RoundTripSeconds > 0 {
				trip = printable.Millis(h.RoundTripSeconds)
			}
			if h.CPUWaitSeconds != nil {
				cpu = printable.Millis(*h.CPUWaitSeconds)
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
	for _, line := range clusterWarnings(s) {
		fmt.Fprintf(&text, "\n%s\n", oneLine(line))
	}
	_, err := out.Write(text.Bytes())
	return err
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

// clusterWarnings returns the findings of package health, as far as the node of s can tell by itself.
func clusterWarnings(s *replica.Status) (lines []string) {
	for _, f := range health.Judge(&api.Status{Cluster: s}).Findings {
		lines = append(lines, f.Text)
	}
	return lines
}
