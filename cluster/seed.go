package cluster

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/statedir"
)

// Import and Recover write the data directory of a new cluster's first node. That node is the only voter and
// has a new ID, so no node of an earlier cluster talks to it. The other members are listed with ID 0, and
// join when they start with an empty directory.

// Import initializes cfg.Dir as the first node of a cluster of cfg.Peers, with the locks and the token
// counter of seed.
func Import(cfg Config, seed state.Seed) error {
	if err := errors.Join(checkName("CLUSTER_NAME", cfg.Cluster), cfg.checkPeers()); err != nil {
		return err
	}
	k, lock, err := lockAndRead(cfg.Dir, "import")
	if err != nil {
		return err
	}
	defer lock.Close()
	// Refuse a used directory, even if only its snapshots are left.
	if lostLog := k == nil && storage.HasSnapshots(cfg.Dir) && storage.CheckFinished(cfg.Dir, nil) == nil; lostLog || !k.IsBlank() {
		return fmt.Errorf("%s %w: if an earlier import wrote it, that import is complete, and the nodes can be started; "+
			"a cluster that was bootstrapped without the import cannot take it over. That data was not changed", cfg.Dir, statedir.ErrTargetUsed)
	}
	var members []state.Member
	for _, p := range cfg.Peers {
		members = append(members, state.Member{Name: p.Name, Peer: p.Addr})
	}
	_, err = writeInitialState(cfg.Dir, newIdentity(&cfg), members, seed)
	return err
}

// lockAndRead locks a stopped node's directory, rolls back an interrupted import or recovery, and returns the
// data, or nil if there is none.
func lockAndRead(dir, purpose string) (k *storage.Contents, lock io.Closer, err error) {
	if lock, err = storage.Lock(dir); err == nil {
		if err = storage.Rollback(dir); err == nil && storage.Exists(dir) {
			var d *storage.Disk
			if d, k, err = storage.Open(dir, slog.New(slog.DiscardHandler)); err == nil {
				err = d.Close()
			}
		}
		if err != nil {
			lock.Close()
		}
	}
	if f, ok := errors.AsType[*storage.Fault](err); ok { // a Fault's advice assumes that the cluster still runs
		err = fmt.Errorf("could not %s in %s: %w: %s needs the intact data of a stopped node", f.Doing, dir, f.Err, purpose)
	}
	return k, lock, err
}

// writeInitialState replaces the data in dir with a new cluster's first snapshot. In a recovery (id.Supersedes
// is not empty) it keeps the old data, in the directory backup.
func writeInitialState(dir string, id storage.Identity, members []state.Member, seed state.Seed) (backup string, err error) {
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
	backup, err = storage.Replace(dir, id, start, len(id.Supersedes) > 0)
	return backup, exportFault(err)
}
