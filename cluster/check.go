package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"

	"ticketing.example/cluster/state"
)

// CheckData reports data in cfg.Dir that a node would refuse to start with. It writes nothing and
// takes no lock, so a node may be running there.
func CheckData(cfg *Config) (err error) {
	log := slog.New(slog.DiscardHandler)
	d := &disk{dir: cfg.Dir, log: log, lg: newZap(log)}
	for range 3 { // a running node may write or delete files while they are read
		if err = d.check(cfg); err == nil {
			return nil
		}
	}
	if f, ok := errors.AsType[*Fault](err); ok { // its own message is that of a node that has stopped
		return fmt.Errorf("cannot %s in %s: %w; %s", f.Doing, f.Dir, f.Err, f.ToDo)
	}
	return err
}

func (d *disk) check(cfg *Config) error {
	for _, dir := range []string{d.dir, d.walDir(), d.snapDir()} {
		if err := unix.Access(dir+"/.", unix.R_OK|unix.W_OK); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return d.fault("keep data", err)
		}
	}
	if !hasDisk(d.dir) {
		if left, _ := fileutil.ReadDir(d.snapDir()); len(left) != 0 {
			return d.fault("find the log", fmt.Errorf("there are snapshots and no log: %w", fs.ErrNotExist))
		}
		return nil
	}
	k, err := d.peek()
	if err != nil {
		return d.fault("read the log", err)
	}
	if _, err := readIdentity(k.metadata, cfg); err != nil {
		return err
	}
	if _, _, err := k.load(); err != nil {
		return d.fault("load the state", err)
	}
	for _, e := range k.entries {
		if _, err := state.DecodeHeader(e.GetData()); e.GetType() == raftpb.EntryNormal && errors.Is(err, state.ErrVersion) {
			return d.fault("read the log", err)
		}
	}
	return nil
}

// peek is the read-only counterpart of openDisk.
func (d *disk) peek() (k *kept, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errPanic, p)
		}
	}()
	if err := d.peekTail(); err != nil {
		return nil, err
	}
	known, err := wal.ValidSnapshotEntries(d.lg, d.walDir())
	if err != nil {
		return nil, err
	}
	k = &kept{}
	if k.snapshot, err = d.newest(known); err != nil {
		return nil, err
	}
	m := k.snapshot.GetMetadata()
	log, err := wal.OpenForRead(d.lg, d.walDir(), &walpb.Snapshot{Index: new(m.GetIndex()), Term: new(m.GetTerm())})
	if err != nil {
		return nil, err
	}
	defer log.Close()
	if k.metadata, k.hard, k.entries, err = log.ReadAll(); err != nil {
		return nil, err
	}
	return k, k.upgradeFormat1()
}

func (d *disk) peekTail() error {
	names, err := fileutil.ReadDir(d.walDir(), fileutil.WithExt(".wal"))
	if err != nil || len(names) == 0 {
		return errors.Join(wal.ErrFileNotFound, err)
	}
	last := names[len(names)-1]
	f, err := os.Open(filepath.Join(d.walDir(), last))
	if err != nil {
		return err
	}
	defer f.Close()
	data, err := readAll(f)
	if err != nil {
		return err
	}
	end := whole(data)
	t := &tail{LockedFile: &fileutil.LockedFile{File: f}, size: int64(len(data)), end: int64(end), rest: data[end:]}
	if fileutil.Exist(filepath.Join(d.dir, fmt.Sprintf("%s%s-%d", reopenMarker, last, end))) {
		t.size = wal.SegmentSizeBytes // as beginReopen will make it
	}
	return t.check()
}
