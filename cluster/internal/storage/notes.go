package storage

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

const notesFile = "notes.json"

// Notes are what a node has learned from its peers outside the log. Older releases ignore them.
type Notes struct {
	ID    uint64            `json:"id,string"`       // of the Identity that they belong to
	Peers map[uint64]Traits `json:"peers,omitempty"` // by ID
	Slot  *uint8            `json:"slot,omitempty"`  // that this node took when it joined

	Supersedes   []uint64 `json:"supersedes,omitempty"`    // as in the Identity of the member that was recovered
	SupersededBy string   `json:"superseded_by,omitempty"` // a node of the cluster that has replaced this one
}

// Traits are what must be known of a member while it is down.
type Traits struct {
	Format int    `json:"format"`
	Slot   *uint8 `json:"slot,omitempty"`
}

// ReadNotes returns the notes of a disk, which may be empty.
func ReadNotes(dir string, id uint64) (*Notes, error) {
	var notes Notes
	data, err := os.ReadFile(filepath.Join(dir, notesFile))
	if err == nil {
		err = json.Unmarshal(data, &notes)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, (&Disk{dir: dir}).Fault("read "+notesFile, err)
	}
	if notes.ID != id { // the log was replaced
		notes = Notes{ID: id}
	}
	return &notes, nil
}

// Write replaces the notes in dir, atomically and durably.
func (n *Notes) Write(dir string) error {
	file := filepath.Join(dir, notesFile)
	f, err := os.OpenFile(file+".tmp", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, fileutil.PrivateFileMode)
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(f).Encode(n), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return err
	}
	return syncDir(dir)
}
