package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/internal/backlog"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/seed"
)

// disk is what survives a crash.
type disk struct {
	snapshot *raftpb.Snapshot
	hard     *raftpb.HardState
	entries  []*raftpb.Entry
}

// append puts entries at their place, and forgets what stood there before.
func (d *disk) append(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	kept := len(d.entries)
	for kept > 0 && d.entries[kept-1].GetIndex() >= entries[0].GetIndex() {
		kept--
	}
	if kept < len(d.entries) {
		d.entries = slices.Clone(d.entries[:kept]) // a copy of the disk shares the slice
	}
	d.entries = append(d.entries, entries...)
}

func (d *disk) write(w *backlog.Write) {
	if w.Snapshot != nil {
		d.snapshot, d.entries = w.Snapshot, nil
	}
	d.append(w.Entries)
	if w.HardState != nil {
		d.hard = w.HardState
	}
}

func (d *disk) lastIndex() uint64 {
	return d.snapshot.GetMetadata().GetIndex() + uint64(len(d.entries))
}

// has reports whether an entry, or a snapshot that covers its index, is on the disk.
func (d *disk) has(index, term uint64) bool {
	first := d.snapshot.GetMetadata().GetIndex() + 1
	return index < first || index <= d.lastIndex() && d.entries[index-first].GetTerm() == term
}

// tear leaves on the disk what a power cut may leave of a write. Without its hard state, a snapshot is ignored.
func (n *node) tear(w *backlog.Write) {
	switch n.w.rng.IntN(4) {
	case 0:
		n.disk.write(w)
	case 1:
		n.disk.append(w.Entries)
	case 2:
		n.disk.append(w.Entries[:n.w.rng.IntN(len(w.Entries)+1)])
	}
}

// diskFault is what is wrong with a disk.
type diskFault struct {
	slowBy               time.Duration // each write takes so much longer
	slowUntil, hungUntil moment
}

func (n *node) hasBadDisk() bool { return n.w.now < max(n.fault.slowUntil, n.fault.hungUntil) }

// startWrite takes the next write of the backlog to a disk that takes its time.
func (n *node) startWrite() {
	write := n.backlog.Next()
	if write == nil {
		return
	}
	n.writing, n.writingSince = write, n.w.now
	if write.Snapshot != nil && len(write.Entries) > 0 {
		n.w.judge.wrong("a crash of node %d could leave entries behind a snapshot that a restart ignores", n.id)
	}
	n.maybeStrike(write)
	took := 100*time.Microsecond + n.w.upTo(3*time.Millisecond)
	if n.w.now < n.fault.slowUntil {
		took += n.fault.slowBy
	}
	var end func()
	end = func() {
		switch {
		case n.writing != write: // the node has crashed
		case n.w.now < n.fault.hungUntil:
			n.w.after(min(time.Duration(n.fault.hungUntil-n.w.now), 100*time.Millisecond), end)
		default:
			n.w.judge.checkHardState(n, write.HardState)
			n.disk.write(write)
			n.writing = nil
			n.deliver(func() { n.w.send(n.id, n.core.Synced()) })
		}
	}
	n.w.after(took, end)
}

// maybeStrike lets a write hang and then cuts the power, if it is a snapshot or belongs to a change of the voters.
// Such writes are too rare for random faults.
func (n *node) maybeStrike(write *backlog.Write) {
	w := n.w
	if !w.wrong.operator || w.calm || write.Snapshot == nil && n.changesAfter(n.disk.hard.GetCommit()) == 0 || !w.chance(0.15) {
		return
	}
	lasts := w.upTo(time.Second)
	n.hang(lasts + time.Millisecond)
	w.after(lasts, func() { w.cutPower(n) })
}

// troubleDisks makes a disk slow or hang, often the leader's, and often cuts the power meanwhile.
func (w *world) troubleDisks() {
	if w.calm {
		return
	}
	w.after(w.upTo(2*time.Second), w.troubleDisks)
	n, leader := w.anyNode(), w.leader()
	if leader != nil && w.chance(0.5) {
		n = leader
	}
	longest := []time.Duration{200 * time.Millisecond, time.Second, 2 * time.Second, 5 * time.Second, 5 * time.Second, 15 * time.Second}
	lasts := 1 + w.upTo(longest[w.rng.IntN(len(longest))])
	switch kind := w.rng.IntN(5); {
	case kind < 2:
		n.fault.slowUntil, n.fault.slowBy = w.now.add(lasts), w.upTo(800*time.Millisecond)
	case kind == 2 && leader != nil: // it is to lead, and the write of its own vote hangs
		leader.deliver(func() { _ = leader.core.Transfer(n.id) })
		w.after(2*time.Millisecond, func() { n.hang(lasts) })
	default:
		n.hang(lasts)
	}
	if !w.wrong.ambushes && w.chance(0.5) {
		w.after(w.upTo(lasts), func() { w.cutPower(n) })
	}
}

func (n *node) hang(lasts time.Duration) {
	if !n.w.calm {
		n.fault.hungUntil = max(n.fault.hungUntil, n.w.now.add(lasts))
	}
}

// cutPower crashes a node, and sometimes all others with it.
func (w *world) cutPower(victim *node) {
	if w.calm || slices.ContainsFunc(w.nodes, func(n *node) bool { return n.restored }) {
		return
	}
	all := w.chance(0.15)
	for _, n := range w.nodes {
		if n.up && (all || n == victim) {
			n.crash()
			n.fault.hungUntil = 0
			w.after(w.upTo(300*time.Millisecond), n.start)
		}
	}
}

// diskCases counts how often the rare cases have occurred.
type diskCases struct {
	aheadOfDisk int // crashes of a leader that had committed more than its disk has
	handOvers   int // transfers because of a disk
	removals    int // nodes that stopped on a hello
	finales     int
}

func TestBadDisks(t *testing.T) {
	need.Slow(t)
	loads := []mistakes{
		{badDisks: true, operator: true},
		{badDisks: true, operator: true, snapshots: true, mixed: true},
		{badDisks: true},
		{badDisks: true, ambushes: true},
	}
	seeds := seed.All(t, schedules())
	var all diskCases
	for _, n := range seeds {
		w, err := runSeed(n, loads[n%uint64(len(loads))])
		if err != nil && strings.Contains(err.Error(), *onlyViolation) {
			t.Fatalf("seed %d: %v\n%s", n, err, seed.Advice(t, n))
		}
		all.aheadOfDisk += w.seen.aheadOfDisk
		all.handOvers += w.seen.handOvers
		all.removals += w.seen.removals
		all.finales += w.seen.finales
	}
	t.Logf("%d schedules: %+v", len(seeds), all)
	if len(seeds) > 1 && min(all.aheadOfDisk, all.handOvers, all.removals, all.finales) == 0 {
		t.Error("the schedules lack one kind of case")
	}
}
