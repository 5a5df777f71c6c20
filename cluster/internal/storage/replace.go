package storage

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"go.etcd.io/raft/v3/raftpb"
)

// Replace makes a snapshot the only data in dir. It returns where the old data is.
func Replace(dir string, id Identity, start *raftpb.Snapshot) (backup string, err error) {
	staged := filepath.Join(dir, "staged.tmp")
	if err := os.RemoveAll(staged); err != nil {
		return "", err
	}
	if err := writeGenesis(staged, id, start); err != nil {
		return "", err
	}
	if Exists(dir) {
		if backup, err = os.MkdirTemp(dir, "before-recovery-"); err != nil {
			return "", err
		}
		if err := move(dir, backup, "wal", "snap"); err != nil {
			return "", err
		}
	}
	if err := move(staged, dir, "snap", "wal"); err != nil { // a node refuses snapshots without a log
		return "", err
	}
	return backup, errors.Join(os.Remove(staged), inheritOwner(dir))
}

func writeGenesis(dir string, id Identity, start *raftpb.Snapshot) error {
	metadata, _ := json.Marshal(id) // numbers and texts
	d, err := Create(dir, metadata, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err = d.SaveSnapshot(start); err == nil {
		err = d.Save(&raftpb.HardState{Term: start.Metadata.Term, Commit: start.Metadata.Index}, nil)
	}
	return errors.Join(err, d.Close())
}

func move(from, to string, names ...string) error {
	for _, name := range names {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
		if err := syncDir(to); err != nil {
			return err
		}
	}
	return nil
}

// inheritOwner gives the files that root has written to the owner of dir, who runs the node.
func inheritOwner(dir string) error {
	info, err := os.Stat(dir)
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	chown := func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, root.Lchown(path, int(owner.Uid), int(owner.Gid)))
	}
	return errors.Join(fs.WalkDir(root.FS(), "wal", chown), fs.WalkDir(root.FS(), "snap", chown))
}
