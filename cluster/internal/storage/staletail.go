package storage

import (
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// The WAL never erases an entry: a later record with the same or a lower index replaces it and all that follow. But
// etcd's reader skips the records that a snapshot covers, so it can return entries that those records, or the snapshot
// itself, have replaced. With such a tail, a node would vote for a log that lacks committed entries.

// dropReplacedTail empties k.Entries if they do not continue the snapshot.
func (d *Disk) dropReplacedTail(k *Contents) error {
	snapshot := k.Snapshot.GetMetadata()
	if snapshot.GetIndex() == 0 || len(k.Entries) == 0 || k.Entries[0].GetTerm() == snapshot.GetTerm() {
		return nil // the usual case: one leader has written both
	}
	segments, err := fileutil.ReadDir(d.walDir(), fileutil.WithExt(".wal")) // sorted
	if err != nil {
		return err
	}
	scan := tailScan{snapshot: snapshot}
	for _, segment := range segments {
		data, err := os.ReadFile(filepath.Join(d.walDir(), segment))
		if err != nil {
			return err
		}
		for r, size := decodeRecord(data); r != nil; r, size = decodeRecord(data) {
			scan.add(r)
			data = data[size:]
		}
	}
	if scan.replaced {
		d.log.Warn("dropped uncommitted entries that a later leader has replaced", "entries", len(k.Entries))
		k.Entries = nil
	}
	return nil
}

// tailScan follows the WAL's records in the order in which they were written. The tail is the entries above the
// snapshot's index, and the rules for it are:
//
//   - An entry at or below the snapshot's index replaces the tail.
//   - An entry just above that index begins a new tail.
//   - A snapshot replaces a tail that has followed a conflicting entry. So a tail after such an entry is valid only if it
//     also follows the last record of the snapshot.
//
// A snapshot can have several records, because a restart ignores one whose commit index was not written.
type tailScan struct {
	snapshot *raftpb.SnapshotMetadata
	conflict bool // the last entry at the snapshot's index has another term
	recorded bool // a record of the snapshot has been read
	replaced bool // the entries after that index do not continue the snapshot
}

// add takes a record that etcd's reader has already accepted.
func (s *tailScan) add(r *walpb.Record) {
	index, term := s.snapshot.GetIndex(), s.snapshot.GetTerm()
	var snapshot walpb.Snapshot
	if r.GetType() == wal.SnapshotType && proto.Unmarshal(r.GetData(), &snapshot) == nil && snapshot.GetIndex() == index {
		s.recorded = true
		s.replaced = s.replaced || s.conflict
	}
	var e raftpb.Entry
	if r.GetType() != wal.EntryType || proto.Unmarshal(r.GetData(), &e) != nil {
		return
	}
	switch {
	case e.GetIndex() <= index:
		s.replaced = true
		s.conflict = e.GetIndex() == index && e.GetTerm() != term
	case e.GetIndex() == index+1:
		s.replaced = s.conflict && !s.recorded
	}
}
