package statedir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// "ticketing cluster import" copies a single node's state to a new cluster. These empty marker files then
// keep the state from being used again: a server or a second cluster that started from it would grant the
// same keys and tokens.
const (
	importingFile = "importing" // the import may not be complete
	importedFile  = "imported"
)

// ErrTargetUsed is wrapped by the error of an import into a directory that has a cluster's data.
var ErrTargetUsed = errors.New("already has the data of a cluster node")

func hasFile(path, name string) bool {
	_, err := os.Stat(filepath.Join(path, name))
	return err == nil
}

// Used reports whether the directory has state of a single node that clients or a cluster may rely on.
func Used(path string) bool {
	info, err := os.Stat(filepath.Join(path, stateFile))
	return err == nil && !info.IsDir() && (!isUnused(path) || hasFile(path, importingFile) || Imported(path))
}

// Imported reports whether a cluster has taken over the state in a directory.
func Imported(path string) bool { return hasFile(path, importedFile) }

// refuseCluster returns an error if the directory has a cluster member's data or was imported into a cluster,
// so that a single node must not use it.
func refuseCluster(path string) error {
	if hasFile(path, "wal") || hasFile(path, "staged.tmp") { // a member's files
		return explain(path, errCluster)
	}
	for _, mark := range []string{importedFile, importingFile} {
		if hasFile(path, mark) {
			return errImported(path, mark)
		}
	}
	return nil
}

func errImported(path, mark string) error {
	return fmt.Errorf("STATE_DIR %s: `ticketing cluster import` has handed its locks and tokens to a cluster: start that cluster; "+
		"only if it has never served a client, discard its data and remove %s", path, filepath.Join(path, mark))
}

// Import calls write, which copies the state to a cluster, and marks the directory as imported. It can be
// repeated after a crash. ErrTargetUsed then counts as written, but is still returned.
func (d *Dir) Import(write func() error) error {
	if Imported(d.path) {
		return errImported(d.path, importedFile)
	}
	repeated := hasFile(d.path, importingFile)
	if err := errors.Join(os.WriteFile(d.file(importingFile), nil, 0o600), d.dir.Sync()); err != nil {
		return explain(d.path, err)
	}
	err := write()
	if written := err == nil || repeated && errors.Is(err, ErrTargetUsed); !written {
		if !repeated { // an earlier, interrupted attempt may have completed, so its marker stays
			_ = os.Remove(d.file(importingFile))
		}
		return err
	}
	if err := errors.Join(os.Rename(d.file(importingFile), d.file(importedFile)), d.dir.Sync()); err != nil {
		return explain(d.path, err)
	}
	_ = os.Remove(d.file(reserveFile)) // only a single node needs this preallocated space
	_ = os.Remove(d.file(secondReserveFile))
	return err
}
