package health

import (
	"slices"

	"github.com/dustin/go-humanize"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/printable"
	"ticketing.example/internal/base/timeconv"
	"ticketing.example/internal/replica"
)

// This file has the rules about one node's process and disk.

func (j *judge) checkSingleNode() {
	s, m := j.status, j.leader
	for _, warning := range s.CertificateWarnings {
		j.add(certificateWarning, api.Warning, m, "%s", warning)
	}
	now := s.Started.Add(timeconv.FromSeconds(s.UptimeSeconds)) // the server's clock
	if pause := api.DescribePause(s.PausedUntil, now); pause != "" {
		j.add(paused, api.Critical, m, "%s", pause)
	}
	if m.report.StateDiskFull {
		j.add(diskSpace, api.Warning, m, "the disk of STATE_DIR is full: free up space, but remove no file from that directory")
	}
	if s.StateError != "" {
		j.add(stateFailing, api.Warning, m, "the disk fails, so longer leases are refused: %s; check the disk of STATE_DIR", s.StateError)
	}
	if !s.Ready && !m.report.Stopping && !m.report.HungLoop {
		j.add(notReady, api.Critical, m, "this node is not ready: see its log")
	}
}

func (j *judge) checkMember(m *member) {
	if m.ReloadError != "" {
		j.addReloadFailure(m, m.ReloadError)
	}
	if m.Unfit != "" {
		j.add(unfit, api.Warning, m, "%s does not serve clients: %s; give it the settings of the others, and restart it once a voter may stop", m, m.Unfit)
	}
	if m.Health != nil {
		j.checkSpace(m)
	}
	if !m.answers {
		return
	}
	j.checkProcess(m)
	j.checkVolatility(m)
	j.checkLimits(m)
	if m.Health != nil {
		j.checkDisk(m)
		j.checkSpeed(m)
	}
}

func (j *judge) addReloadFailure(m *member, why string) {
	j.add(reloadFailed, api.Warning, m, "reload failed on %s, so previous secrets, rules or certificates are still in use: %s; "+
		"correct that, and run `ticketing reload` there", m, why)
}

// checkVolatility only adds a note: the node works, and its operator may have chosen this.
func (j *judge) checkVolatility(m *member) {
	if m.report.Volatility == "" {
		return
	}
	setting := "STATE_DIR"
	if j.status.Cluster != nil {
		setting = "CLUSTER_DATA_DIR"
	}
	j.add(volatile, api.Notice, m, "%s can forget its locks, and a key can then get two holders, because %s %s: %s",
		m, setting, m.report.Volatility.Predicate(), replica.VolatileCure)
}

func (j *judge) checkProcess(m *member) {
	r := &m.report
	if r.Stopping {
		j.add(stopping, j.criticalOnLeader(m), m, "%s is shutting down: start it again once it has exited", m)
	}
	if r.HungLoop {
		j.add(loopHung, j.criticalOnLeader(m), m, "an event loop of %s hangs: save its /debug/pprof/goroutine?debug=2 for a report, and restart it%s",
			m, j.restartCondition())
	}
	if r.CertificateExpired {
		j.add(certificateExpired, j.criticalOnLeader(m), m, "clients refuse the expired server certificate of %s: renew it", m)
	}
	if r.DataGone {
		j.add(dataGone, api.Warning, m, "the files in the CLUSTER_DATA_DIR of %s were deleted or replaced, so it may exit at its next snapshot, "+
			"and must not be restarted: replace it now if the other members run, one member at a time, and wait until each votes again", m)
	}
	for _, f := range r.HungFiles {
		isNamed := slices.ContainsFunc(j.findings, func(other finding) bool {
			return other.concerns(m) && namesFile(other.text, f.Path)
		})
		if !isNamed { // by the warning of a certificate or a reload
			j.add(fileHung, api.Warning, m, "on %s, %s has hung for %s (%s): check that file system, and do not restart the node before",
				m, f.Path, age(f.Seconds), f.Effect)
		}
	}
}

// restartCondition completes the advice to restart a node.
func (j *judge) restartCondition() string {
	if j.status.Cluster == nil {
		return "; if it stores nothing, start it only once all leases have expired"
	}
	return " if the other members are sound"
}

// checkSpace also covers the last figure of a silent member, if that explains why it has exited.
func (j *judge) checkSpace(m *member) {
	h := m.Health
	free := float64(h.DiskFree)
	const cure = "free up space in the file system of its CLUSTER_DATA_DIR, but remove no file from that directory"
	switch {
	case h.DiskSize == 0:
	case !m.answers:
		if isDiskFull(h) {
			j.add(diskSpace, api.Warning, m, "%s had only %s of disk left at its last answer: %s", m, humanize.Bytes(uint64(free)), cure)
		}
	case free < lowDiskBytes || free/float64(h.DiskSize) < lowDiskFraction:
		j.add(diskSpace, api.Warning, m, "%s has only %s of disk left (%d %%), and exits when it runs out: %s", m, humanize.Bytes(uint64(free)), h.DiskFree*100/h.DiskSize, cure)
	}
}

func isDiskFull(h *replica.Health) bool {
	return h != nil && h.DiskSize > 0 && h.DiskFree < fullDiskBytes
}

// DiskFaultAge formats how long a member's DiskFault has lasted. It returns "" if it has none.
func DiskFaultAge(h *replica.Health) string {
	seconds := map[string]*float64{replica.DiskHung: h.WritingSeconds, replica.DiskSlow: h.StallSeconds, replica.SnapshotHung: h.SnapshotSeconds}[h.DiskFault]
	if seconds == nil {
		return ""
	}
	return printable.Seconds(*seconds)
}

func (m *member) diskHangs() bool { return m.Health != nil && m.Health.DiskFault == replica.DiskHung }

// diskStalls covers a slow disk too, because one that needs seconds for each write alternates between both faults.
func (m *member) diskStalls() bool {
	return m.diskHangs() || m.Health != nil && m.Health.DiskFault == replica.DiskSlow
}

func (j *judge) checkDisk(m *member) {
	const cure = "; check the disk of its CLUSTER_DATA_DIR"
	lasted := DiskFaultAge(m.Health)
	switch m.Health.DiskFault {
	case replica.DiskHung:
		j.add(diskHung, api.Warning, m, "the disk of %s hangs: a log write has been in flight for %s"+cure, m, lasted)
	case replica.DiskSlow:
		j.add(diskSlow, api.Warning, m, "the disk of %s is slow: for %s, log writes have taken 1 s or more"+cure, m, lasted)
	case replica.SnapshotHung:
		j.add(snapshotHung, api.Warning, m, "a snapshot of %s hangs: it has been in flight for %s, and the log grows in memory and on disk"+cure, m, lasted)
	default:
		if took := m.report.Typical.WriteSeconds; took > slowWriteSeconds {
			j.add(diskSlow, api.Warning, m, "the disk of %s is slow: a log write takes %s"+cure, m, printable.Millis(took))
		}
	}
}

func (j *judge) checkSpeed(m *member) {
	h, typical := m.Health, m.report.Typical
	if h.CPUWaitSeconds != nil {
		if _, severity := rate(*h.CPUWaitSeconds, typical.CPUWaitSeconds, longCPUWaitSeconds); severity != api.OK {
			j.add(shortOfCPU, severity, m, "%s is short of CPU, which can also make its disk and network look slow: "+
				"raise its CPU limit, or move other work off its host", m)
		}
	}
	if m != j.leader {
		return
	}
	limit := slowCommitSeconds + min(j.quorumRoundTrip(m), plannedRoundTripSeconds)
	if took, severity := rate(h.CommitSeconds, typical.CommitSeconds, limit); severity != api.OK {
		j.add(slowCommits, severity, m, "slow commits: each grant waits %s or more; "+
			"see CPU WAIT, then DISK WRITE and ROUND TRIP in `ticketing cluster status`", printable.Millis(took))
	}
}

// rate judges a figure that has spikes on a healthy node. It is a notice at once, and a warning only when sustained.
func rate(latest, typical, limit float64) (value float64, severity api.Level) {
	switch {
	case typical > limit:
		return typical, api.Warning
	case latest > limit:
		return latest, api.Notice
	}
	return latest, api.OK
}
