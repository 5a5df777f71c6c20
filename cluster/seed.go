package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/state"
)

// Import and Recover write the data directory of a new cluster's first node. It is the only voter,
// with a new ID, so no node of an earlier cluster talks to it. The other members are announced, and
// join when they start with an empty directory.

// Import makes cfg.Dir the start of a cluster of cfg.Peers that continues a seed.
func Import(cfg Config, seed state.Seed) error {
	if err := errors.Join(checkName("CLUSTER_NAME", cfg.Cluster), cfg.checkPeers()); err != nil {
		return err
	}
	if hasDisk(cfg.Dir) {
		return fmt.Errorf("%s already has the data of a cluster node: import needs a CLUSTER_DATA_DIR that no node has run in", cfg.Dir)
	}
	var members []state.Member
	for _, p := range cfg.Peers {
		members = append(members, state.Member{Name: p.Name, Peer: p.Addr})
	}
	_, err := plant(cfg.Dir, newIdentity(&cfg), members, seed)
	return err
}

// plant writes the new data beside the old, and then swaps them. It returns where the old data is.
func plant(dir string, id identity, members []state.Member, seed state.Seed) (backup string, err error) {
	members = slices.Clone(members)
	for i := range members {
		if members[i].ID = 0; members[i].Name == id.Node {
			members[i].ID = id.ID
		}
	}
	start, err := genesis(seed, members)
	if err != nil {
		return "", err
	}
	staged := filepath.Join(dir, "staged.tmp")
	if err := os.RemoveAll(staged); err != nil {
		return "", err
	}
	if err := writeGenesis(staged, id, start); err != nil {
		return "", err
	}
	if hasDisk(dir) {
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

func writeGenesis(dir string, id identity, start *raftpb.Snapshot) error {
	metadata, _ := json.Marshal(id) // numbers and texts
	d, err := createDisk(dir, metadata, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	if err = d.saveSnapshot(start); err == nil {
		err = d.save(&raftpb.HardState{Term: start.Metadata.Term, Commit: start.Metadata.Index}, nil)
	}
	return errors.Join(err, d.close())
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
