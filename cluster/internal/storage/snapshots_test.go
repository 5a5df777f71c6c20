package storage

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/internal/test/servertest"
)

// restartable is a disk that a test opens again and again.
type restartable struct {
	*Disk
	t *testing.T
}

func newRestartable(t *testing.T) *restartable {
	d, err := Create(servertest.DataDir(t), []byte("me"), slog.New(slog.DiscardHandler))
	r := &restartable{d, t}
	r.must(err)
	t.Cleanup(func() { r.Close() })
	return r
}

func (r *restartable) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

func (r *restartable) restart() *Contents {
	r.t.Helper()
	r.Close()
	d, k, err := Open(r.dir, r.log)
	r.must(err)
	r.Disk = d
	return k
}

func committed(term, index uint64) *raftpb.HardState {
	return &raftpb.HardState{Term: &term, Commit: &index}
}

// A restart ignores a snapshot whose commit index was not written, however new its file is.
func TestPurgeKeepsTheSnapshotInUse(t *testing.T) {
	d := newRestartable(t)
	d.must(d.Save(committed(2, 8), entriesOf(1, 8, 2)), d.SaveSnapshot(snapshotAt(100, 2)), d.SaveSnapshot(snapshotAt(200, 2)))
	d.restart()
	d.must(d.SaveLocalSnapshot(snapshotAt(8, 2)))
	if index := d.restart().Snapshot.GetMetadata().GetIndex(); index != 8 {
		t.Errorf("a restart reads the snapshot at %d", index)
	}
}

// whileLogIsFull calls f with /dev/full in place of the WAL's open file.
func (r *restartable) whileLogIsFull(f func()) {
	segment, err := os.Stat(only(r.t, r.dir+"/wal/*.wal"))
	r.must(err)
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	r.must(err)
	defer full.Close()
	for fd := range 1024 {
		if open, err := os.Stat(fmt.Sprint("/proc/self/fd/", fd)); err == nil && os.SameFile(open, segment) {
			saved, err := syscall.Dup(fd)
			r.must(err, syscall.Dup3(int(full.Fd()), fd, syscall.O_CLOEXEC))
			f()
			r.must(syscall.Dup3(saved, fd, syscall.O_CLOEXEC), syscall.Close(saved))
			return
		}
	}
	r.t.Fatal("the WAL is not open")
}

// The WAL drops the bytes of a failed write, but its checksums go on, so nothing after it could be read.
func TestNoWriteFollowsAFailedSnapshotRecord(t *testing.T) {
	d := newRestartable(t)
	d.must(d.Save(committed(2, 80), entriesOf(1, 80, 2)))
	var err error
	d.whileLogIsFull(func() { err = d.SaveLocalSnapshot(snapshotAt(80, 2)) })
	if err == nil || d.Save(nil, entriesOf(81, 81, 2)) == nil || d.Sync() == nil {
		t.Errorf("the log takes more after the error %v", err)
	}
	if k := d.restart(); len(k.Entries) != 80 {
		t.Errorf("a restart reads %d entries", len(k.Entries))
	}
}

// The record of an interrupted snapshot counts again once entries take the commit index past it. So a second attempt,
// which may fail too, must leave the file alone. Only a second bootstrap has other data under the same name.
func TestRecordedSnapshotIsNotWrittenAgain(t *testing.T) {
	d := newRestartable(t)
	d.must(d.SaveSnapshot(snapshotAt(100, 2)))
	d.restart()
	file, written := only(t, d.snapDir()+"/*.snap"), time.Unix(1, 0)
	d.must(os.Chtimes(file, written, written), d.SaveSnapshot(snapshotAt(100, 2)))
	if info, err := os.Stat(file); err != nil || !info.ModTime().Equal(written) {
		t.Errorf("the file was written again: %v", err)
	}
	other := snapshotAt(100, 2)
	other.Data = []byte("other")
	d.must(d.SaveSnapshot(other), d.Save(committed(2, 100), nil))
	if data := d.restart().Snapshot.GetData(); string(data) != "other" {
		t.Errorf("a restart reads %q", data)
	}
}

// etcd removes what it could not write to. A directory stands in for a file that cannot be read for the moment.
func TestUnreadableSnapshotIsNotRemoved(t *testing.T) {
	d := newRestartable(t)
	file := filepath.Join(d.snapDir(), snapName(2, 100))
	d.must(os.Mkdir(file, privateDirs))
	if d.SaveSnapshot(snapshotAt(100, 2)) == nil {
		t.Error("it counts as written")
	}
	_, err := os.Stat(file)
	d.must(err)
}
