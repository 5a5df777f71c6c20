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
	contents, lock, err := lockAndRead(cfg.Dir, "import")
	if err != nil {
		return err
	}
	defer lock.Close()
	used, err := hasClusterData(cfg.Dir, contents)
	if err != nil {
		return rewordFault(err, cfg.Dir, "import")
	}
	if used {
		return fmt.Errorf("%s %w: if an earlier import wrote it, that import is complete, and the nodes can be started; "+
			"a cluster that was bootstrapped without the import cannot take it over. That data was not changed", cfg.Dir, statedir.ErrTargetUsed)
	}
	var members []state.Member
	for _, p := range cfg.Peers {
		members = append(members, state.Member{Name: p.Name, Peer: p.Addr})
	}
	_, err = writeInitialState(cfg.Dir, newIdentity(&cfg), members, seed)
	if errors.Is(err, storage.ErrMaybeReplaced) {
		return fmt.Errorf("%w; %w", err, statedir.ErrMaybeImported)
	}
	return err
}

// hasClusterData reports whether a cluster has used dir, even if only its snapshots are left. contents is nil if
// dir has no log.
func hasClusterData(dir string, contents *storage.Contents) (bool, error) {
	if contents != nil {
		return !contents.IsBlank(), nil
	}
	// The snapshots of an interrupted import do not count, so that it can run again.
	if staged, err := storage.IsStaged(dir); err != nil || staged {
		return false, err
	}
	return storage.HasSnapshots(dir)
}

// lockAndRead locks a stopped node's directory, rolls back an interrupted recovery, and returns the contents, or nil
// if there is no log. Unless there is an error, the caller must close the lock.
// purpose names the operation in errors: "import" or "recovery".
func lockAndRead(dir, purpose string) (contents *storage.Contents, lock io.Closer, err error) {
	lock, err = storage.Lock(dir)
	if err != nil {
		return nil, nil, rewordFault(err, dir, purpose)
	}
	contents, err = rollBackAndRead(dir)
	if err != nil {
		lock.Close()
		return nil, nil, rewordFault(err, dir, purpose)
	}
	return contents, lock, nil
}

// rollBackAndRead restores the data that an interrupted recovery has moved to its backup. It then returns the
// contents of dir, or nil if it has no log.
func rollBackAndRead(dir string) (*storage.Contents, error) {
	if err := storage.Rollback(dir); err != nil {
		return nil, err
	}
	if hasLog, err := storage.Exists(dir); err != nil || !hasLog {
		return nil, err
	}
	disk, contents, err := storage.Open(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	return contents, disk.Close()
}

// rewordFault replaces the advice of a storage.Fault, which assumes that the cluster still runs. It returns other
// errors unchanged.
func rewordFault(err error, dir, purpose string) error {
	fault, ok := errors.AsType[*storage.Fault](err)
	if !ok {
		return err
	}
	return fmt.Errorf("could not %s in %s: %w: %s needs the intact data of a stopped node", fault.Doing, dir, fault.Err, purpose)
}

// writeInitialState replaces the data in dir with a new cluster's first snapshot. id identifies this node, which is
// the only voter; the other members have yet to join. A recovery keeps the old data, and backup is the directory that
// it was moved to.
func writeInitialState(dir string, id storage.Identity, members []state.Member, seed state.Seed) (backup string, err error) {
	members = slices.Clone(members)
	for i := range members {
		members[i].ID = 0 // has not joined yet
		if members[i].Name == id.Node {
			members[i].ID = id.ID
		}
	}
	snapshot, err := genesis(seed, members)
	if err != nil {
		return "", err
	}
	isRecovery := len(id.Supersedes) > 0
	backup, err = storage.Replace(dir, id, snapshot, isRecovery)
	return backup, exportFault(err)
}
