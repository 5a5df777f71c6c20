package cluster

import (
	"sync/atomic"
	"time"

	"ticketing.example/cluster/internal/leadership"
	"ticketing.example/internal/replica"
)

// A bad disk delays no grant while a quorum of others is sound (core/baddisk.go), so nobody would notice it before the
// next one fails. And a median of finished writes never shows a write that does not finish. So each node reports the
// age of its writes in flight in its hello, and every node derives the same fault from that.

const (
	// A stall is a run of log writes that each take slowWrite or longer. It is over after stallGap without one.
	// A single write counts only while it is in flight, because a pause of the process or its VM looks the same.
	// A disk that is slow enough to make a leader lag (core/baddisk.go) is in one long stall.
	slowWrite = leadership.SlowWrite
	stallGap  = 5 * time.Second

	slowAfter = 2 * time.Second // the length of a stall from which a disk counts as slow

	snapshotHangsAfter = 5 * time.Second // the largest snapshot has about 10 MB
)

// diskFault is what is wrong with a member's disk. A higher value is worse, and hides the lower ones.
type diskFault uint8

const (
	diskSound diskFault = iota
	snapshotHung
	diskSlow
	diskHung
)

// diskFaultNames are the values of replica.Health.DiskFault.
var diskFaultNames = [...]string{snapshotHung: replica.SnapshotHung, diskSlow: replica.DiskSlow, diskHung: replica.DiskHung}

// diskReport is the part of a hello that describes the disk at present.
type diskReport struct {
	Stall        time.Duration `json:"stall"`                  // length of the stall, or 0; release 0.19.0 refuses a hello without it
	Snapshotting time.Duration `json:"snapshotting,omitempty"` // age of the write of the node's own snapshot
	Unsynced     uint64        `json:"unsynced,omitempty"`     // committed entries that the disk lacks
}

func (h *hello) diskFault() diskFault {
	switch {
	case h.diskHangs():
		return diskHung
	case h.Stall >= slowAfter:
		return diskSlow
	case h.Snapshotting >= snapshotHangsAfter:
		return snapshotHung
	}
	return diskSound
}

// describeDisk adds a member's report to its health.
func (h *hello) describeDisk(health *replica.Health) {
	health.WritingSeconds, health.SnapshotSeconds = new(h.Writing.Seconds()), new(h.Snapshotting.Seconds())
	health.StallSeconds, health.DiskFault = new(h.Stall.Seconds()), diskFaultNames[h.diskFault()]
}

// stallMeter measures stalls. One goroutine at a time records, and any may read.
type stallMeter struct {
	last atomic.Pointer[stall] // nil before the first slow write has finished
}

// stall spans the finished writes of a stall. It is immutable.
type stall struct {
	began, ended time.Time
	repeated     bool // it has more than one slow write
}

// record notes a log write that has finished at now.
func (m *stallMeter) record(now time.Time, took time.Duration) {
	if took >= slowWrite {
		length := m.length(now, took)
		m.last.Store(&stall{began: now.Add(-length), ended: now, repeated: length > took})
	}
}

// length returns how long the present stall has lasted, up to its latest slow write, or 0. writing is the age of the
// write in flight.
func (m *stallMeter) length(now time.Time, writing time.Duration) time.Duration {
	last := m.last.Load()
	continues := last != nil && now.Sub(last.ended)-writing < stallGap
	switch {
	case continues && writing >= slowWrite:
		return now.Sub(last.began)
	case continues && last.repeated:
		return last.ended.Sub(last.began)
	case writing >= slowWrite:
		return writing
	}
	return 0
}

// measureDisk returns the age of the log write in flight, and the rest of this node's report.
func (n *Node) measureDisk() (writing time.Duration, r diskReport) {
	writing = n.writer.age()
	r = diskReport{Stall: n.meter.stalls.length(time.Now(), writing), Unsynced: n.meter.unsynced.Load()}
	if began := n.meter.snapshotBegan.Load(); began != nil {
		r.Snapshotting = time.Since(*began)
	}
	return writing, r
}

// diskOf returns a hello with a member's present report on its disk, or nil if that member does not answer.
func (n *Node) diskOf(id uint64) *hello {
	if id == n.id {
		var h hello
		h.Writing, h.diskReport = n.measureDisk()
		return &h
	}
	if h := n.peers.Load().of(id); time.Since(h.answeredAt) <= unreachableAfter {
		return &h.hello
	}
	return nil
}

// diskCauses describes the members' disks that hang or are slow, as further reasons why this node is not ready.
func (n *Node) diskCauses() (causes []string) {
	for _, m := range n.view.Load().Members {
		h := n.diskOf(m.ID)
		if h == nil {
			continue
		}
		if m.ID == n.id {
			m.Name = "this node"
		}
		switch h.diskFault() {
		case diskHung:
			causes = append(causes, "the disk of "+m.Name+" hangs")
		case diskSlow:
			causes = append(causes, "the disk of "+m.Name+" is slow")
		}
	}
	return causes
}

// logDiskFaults logs when a member's disk gets worse, and when it is sound again. It covers the other members too,
// because a node's log may be on the disk that hangs. links.run calls it.
func (n *Node) logDiskFaults() {
	logged := map[uint64]diskFault{}
	for _, m := range n.view.Load().Members {
		worst, h := n.meter.loggedFaults[m.ID], n.diskOf(m.ID)
		if h == nil {
			logged[m.ID] = worst
			continue
		}
		fault := h.diskFault()
		switch {
		case fault == diskSound && worst != diskSound:
			n.log.Info("disk is back", "node", m.Name)
		case fault <= worst:
			fault = worst
		case fault == diskHung:
			n.log.Warn("disk hangs", "node", m.Name, "for", h.Writing.Round(time.Millisecond))
		case fault == diskSlow:
			n.log.Warn("disk is slow", "node", m.Name, "for", h.Stall.Round(time.Millisecond))
		case fault == snapshotHung:
			n.log.Warn("snapshot hangs", "node", m.Name, "for", h.Snapshotting.Round(time.Millisecond))
		}
		logged[m.ID] = fault
	}
	n.meter.loggedFaults = logged
}
