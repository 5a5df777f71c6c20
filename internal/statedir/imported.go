package statedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"ticketing.example/internal/base/files"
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

// ErrMaybeImported is wrapped by the error of an import that may have left a cluster that can start.
var ErrMaybeImported = errors.New("do not start the single node")

// firstExisting returns the first of the names that the directory has, or "".
func firstExisting(path string, names ...string) (string, error) {
	for _, name := range names {
		found, err := files.Exists(filepath.Join(path, name))
		if err != nil {
			return "", explain(path, err)
		}
		if found {
			return name, nil
		}
	}
	return "", nil
}

// Used reports whether the directory has state of a single node that clients or a cluster may rely on, and
// whether a cluster has taken that state over.
func Used(path string) (used, imported bool, err error) {
	info, err := os.Stat(filepath.Join(path, stateFile))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return false, false, nil
	case errors.Is(err, fs.ErrPermission): // a member may inherit a STATE_DIR that its user could never use
		return false, false, nil
	case err != nil:
		return false, false, explain(path, err)
	case info.IsDir():
		return false, false, nil
	}
	mark, err := firstExisting(path, importedFile, importingFile)
	return mark != "" || !isUnused(path), mark == importedFile, err
}

// refuseCluster returns an error if the directory has a cluster member's data or was imported into a cluster,
// so that a single node must not use it.
func refuseCluster(path string) error {
	name, err := firstExisting(path, "wal", "staged.tmp", importedFile, importingFile)
	switch name {
	case "":
		return cmp.Or(err, refuseFormerMember(path))
	case importedFile, importingFile:
		return errImported(path, name)
	default: // a member's files
		return explain(path, errCluster)
	}
}

// memberDepth is how many levels beneath STATE_DIR are searched for a member's data.
const memberDepth = 3

// refuseFormerMember refuses to start without state on a volume that a cluster's member has left. The server would
// grant the keys that the cluster holds or keeps.
func refuseFormerMember(path string) error {
	used, _, err := Used(path)
	if used || err != nil {
		return err
	}
	var logs []string
	for depth := 1; depth <= memberDepth; depth++ {
		found, _ := fs.Glob(os.DirFS(path), strings.Repeat("*/", depth)+"wal/*.wal") // fails only for a bad pattern
		logs = append(logs, found...)
	}
	if filepath.Base(path) == "state" { // single.yaml has /data/state, and cluster.yaml /data/node
		if found, _ := files.Exists(filepath.Join(path, "../node/wal")); found {
			logs = append(logs, "../node/wal/")
		}
	}
	if len(logs) == 0 {
		return nil
	}
	member := filepath.Join(path, filepath.Dir(logs[0]), "..")
	return fmt.Errorf("STATE_DIR %s: %s has the data of a cluster's node, whose locks this server would grant again: start that node instead; "+
		"or, once the cluster has stopped for good and its leases have expired, move that directory off this volume; %s", path, member, tokenAdvice)
}

func errImported(path, mark string) error {
	return fmt.Errorf("STATE_DIR %s: `ticketing cluster import` has handed its locks and tokens to a cluster: start that cluster; "+
		"only if it has never served a client, discard its data and remove %s", path, filepath.Join(path, mark))
}

// Import calls write, which copies the state to a cluster, and marks the directory as imported.
//
// It can be repeated after a crash. If an earlier call was interrupted and write now returns ErrTargetUsed, that call
// had finished the copy. Import then completes the mark, and returns the error all the same.
func (d *Dir) Import(write func() error) error {
	mark, err := firstExisting(d.path, importedFile, importingFile)
	if err != nil {
		return err
	}
	if mark == importedFile {
		return errImported(d.path, importedFile)
	}
	repeated := mark == importingFile
	if err := errors.Join(os.WriteFile(d.file(importingFile), nil, 0o600), d.dir.Sync()); err != nil {
		return explain(d.path, err)
	}
	err = write()
	finishedEarlier := repeated && errors.Is(err, ErrTargetUsed)
	if err != nil && !finishedEarlier {
		if !repeated && !errors.Is(err, ErrMaybeImported) { // the marker stays if any attempt may have completed
			_ = os.Remove(d.file(importingFile))
		}
		return err
	}
	if err := errors.Join(os.Rename(d.file(importingFile), d.file(importedFile)), d.dir.Sync()); err != nil {
		return explain(d.path, err)
	}
	_ = d.removePage()                 // if the node has crashed
	_ = os.Remove(d.file(reserveFile)) // only a single node needs this preallocated space
	_ = os.Remove(d.file(secondReserveFile))
	return err
}
