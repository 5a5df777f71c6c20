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

// When etcd opens a WAL, it truncates the last segment to its records and then extends it again. A crash between the
// two steps leaves a short file, which tail.check would take for lost records. An empty marker file distinguishes
// the cases: it exists while the WAL is being opened, and its name says where the records end.

const reopenMarker = "reopening-"

// beginReopen restores the segment's size after an interrupted start, checks the segment, and creates the marker.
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
		return nil // the WAL is preallocated, so the node can still run on a full disk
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
