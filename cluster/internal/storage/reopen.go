package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

// When etcd opens a log, it truncates the last file to its records and extends it again. A crash
// between the two leaves a short file, which otherwise means lost records. An empty marker file
// tells them apart: it exists while the log is being opened, and its name says where the records end.

const reopenMarker = "reopening-"

// beginReopen repairs what an interrupted start left, checks the log and sets the marker.
func (d *Disk) beginReopen(t *tail) error {
	marker := filepath.Join(d.dir, fmt.Sprintf("%s%s-%d", reopenMarker, filepath.Base(t.Name()), t.validEnd))
	if fileutil.Exist(marker) {
		if err := t.restoreSize(); err != nil {
			return err
		}
	}
	if err := t.check(); err != nil {
		return err
	}
	err := os.WriteFile(marker, nil, fileutil.PrivateFileMode)
	if errors.Is(err, syscall.ENOSPC) {
		return nil // the log has its own room, so the node may still run
	}
	if err != nil {
		return err
	}
	return syncDir(d.dir)
}

// endReopen removes the marker once the file's size is durable.
func (d *Disk) endReopen() error {
	if err := d.Sync(); err != nil {
		return err
	}
	names, err := fileutil.ReadDir(d.dir)
	for _, name := range names {
		if strings.HasPrefix(name, reopenMarker) {
			err = errors.Join(err, os.Remove(filepath.Join(d.dir, name)))
		}
	}
	return err
}
