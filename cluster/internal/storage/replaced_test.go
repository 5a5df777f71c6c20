package storage

import (
	"errors"
	"log/slog"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/internal/test/servertest"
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
		"the tail is replaced in the next file": {before: writes{entriesOf(1, 12_000, 2), entriesOf(3, 4, 3)}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, log := servertest.DataDir(t), slog.New(slog.DiscardHandler)
			d, err := Create(dir, []byte("me"), log)
			if err != nil {
				t.Fatal(err)
			}
			for _, entries := range c.before {
				err = errors.Join(err, d.Save(nil, entries))
			}
			err = errors.Join(err, d.SaveSnapshot(snapshotAt(4, 3)), d.Save(&raftpb.HardState{Term: new(uint64(5)), Commit: new(uint64(4))}, nil))
			for _, entries := range c.after {
				err = errors.Join(err, d.Save(nil, entries))
			}
			if err := errors.Join(err, d.Close()); err != nil {
				t.Fatal(err)
			}
			d, k, err := Open(dir, log)
			if err != nil {
				t.Fatal(err)
			}
			defer d.Close()
			if len(k.Entries) != c.want {
				t.Errorf("%d entries follow the snapshot, want %d", len(k.Entries), c.want)
			}
		})
	}
}
