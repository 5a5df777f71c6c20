package storage

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// Each case ends with a snapshot at entry 4 of term 3.
func TestReplacedEntriesStayReplaced(t *testing.T) {
	type writes = [][]*raftpb.Entry
	for name, c := range map[string]struct {
		before, after writes // the snapshot
		want          int    // entries that follow it
	}{
		"a leader has replaced an older tail":   {before: writes{entriesOf(1, 8, 2), entriesOf(3, 4, 3)}},
		"a leader has replaced a newer tail":    {before: writes{entriesOf(1, 8, 4), entriesOf(3, 4, 3)}},
		"its snapshot replaces an older tail":   {before: writes{entriesOf(1, 8, 2)}},
		"its snapshot replaces a newer tail":    {before: writes{entriesOf(1, 8, 4)}},
		"the log goes on in the same term":      {before: writes{entriesOf(1, 8, 3)}, want: 4},
		"the log goes on in the next term":      {before: writes{entriesOf(1, 8, 2), entriesOf(3, 4, 3), entriesOf(5, 6, 5)}, want: 2},
		"the log goes on after the snapshot":    {before: writes{entriesOf(1, 8, 2)}, after: writes{entriesOf(5, 7, 5)}, want: 3},
		"the snapshot is the start of the log":  {after: writes{entriesOf(5, 7, 5)}, want: 3},
		"its snapshot is in the next file":      {before: writes{entriesOf(1, 12_000, 2)}},
		"the tail is replaced in the next file": {before: writes{entriesOf(1, 12_000, 2), entriesOf(3, 4, 3)}},
	} {
		t.Run(name, func(t *testing.T) {
			d := newRestartable(t)
			for _, entries := range c.before {
				d.must(d.Save(nil, entries))
			}
			d.must(d.SaveSnapshot(snapshotAt(4, 3)), d.Save(committed(5, 4), nil))
			for _, entries := range c.after {
				d.must(d.Save(nil, entries))
			}
			if k := d.restart(); len(k.Entries) != c.want {
				t.Errorf("%d entries follow the snapshot, want %d", len(k.Entries), c.want)
			}
		})
	}
}

func TestInterruptedSnapshotHidesNoReplacedEntries(t *testing.T) {
	d := newRestartable(t)
	d.must(d.Save(committed(2, 2), entriesOf(1, 4, 2)), d.SaveSnapshot(snapshotAt(4, 3)))
	d.restart()
	d.must(d.Save(nil, entriesOf(5, 8, 2))) // from the deposed leader
	d.must(d.SaveSnapshot(snapshotAt(4, 3)), d.Save(committed(3, 4), nil))
	if k := d.restart(); len(k.Entries) != 0 {
		t.Errorf("%d entries of term 2 follow a snapshot of term 3", len(k.Entries))
	}
}
