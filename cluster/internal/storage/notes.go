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

// Notes are what a node has learned from its peers outside the Raft log.
type Notes struct {
	ID    uint64            `json:"id,string"`       // the Identity.ID that the notes belong to
	Peers map[uint64]Traits `json:"peers,omitempty"` // keyed by node ID
	Slot  *uint8            `json:"slot,omitempty"`  // this node's Traits.Slot, chosen when it joined

	// A recovery builds a new cluster from one node's data, and supersedes the old cluster.
	Supersedes   []uint64 `json:"supersedes,omitempty"`    // IDs of the members of the clusters that this one supersedes
	SupersededBy string   `json:"superseded_by,omitempty"` // a node that has reported this node's cluster as superseded
}

// Traits are the facts about a member that others need even while it is down.
type Traits struct {
	Slot *uint8 `json:"slot,omitempty"` // the member's index in a protocol 3 client's address list
}

// ReadNotes returns the notes in dir. They are empty if the file is missing or belongs to another node ID.
func ReadNotes(dir string, id uint64) (*Notes, error) {
	var notes Notes
	data, err := os.ReadFile(filepath.Join(dir, notesFile))
	if err == nil {
		err = json.Unmarshal(data, &notes)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, newFault(dir, "read "+notesFile, err)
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
