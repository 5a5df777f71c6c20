package statedir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Empty files mark a state that a cluster continues. A server or a second cluster that started
// from it would grant the same keys and tokens.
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

// Used reports whether a single node has left state in a directory that clients or a cluster may rely on.
func Used(path string) bool {
	info, err := os.Stat(filepath.Join(path, stateFile))
	return err == nil && !info.IsDir() && (!isUnused(path) || hasFile(path, importingFile) || Imported(path))
}

// Imported reports whether a cluster has taken over the state in a directory.
func Imported(path string) bool { return hasFile(path, importedFile) }

// refuseCluster returns why a single node must not use a directory.
func refuseCluster(path string) error {
	if hasFile(path, "wal") || hasFile(path, "staged.tmp") {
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

// Import marks the directory while write copies its state to a cluster. After a crash it can be repeated.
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
		if !repeated { // else the earlier attempt may have been complete
			_ = os.Remove(d.file(importingFile))
		}
		return err
	}
	if err := errors.Join(os.Rename(d.file(importingFile), d.file(importedFile)), d.dir.Sync()); err != nil {
		return explain(d.path, err)
	}
	_ = os.Remove(d.file(reserveFile)) // no single node starts here again
	_ = os.Remove(d.file(secondReserveFile))
	return err
}
