package node

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"time"

	"ticketing.example/internal/base/files"
	"ticketing.example/internal/base/inflight"
)

// A node saves the last runs of the listed keys in its directory, so that a failed job stays in view after a restart.
// No lock depends on that file, so no grant or start waits for it, and it is never synced. An outdated file could report
// a failure that a success has followed, so it is deleted whenever it cannot be kept current.

const (
	runsFileName      = "history.json"
	runsFileInterval  = time.Second // the least time between two writes
	runsFileByteRate  = 32 << 10    // per second, on average, so that the syncs of the locks stay fast
	runsFileStopLimit = 250 * time.Millisecond
)

// startSavingRuns loads the saved runs, and then saves each change until stop is called. The node must have locked its directory.
func (n *node) startSavingRuns() (stop func()) {
	if n.dataDir() == "" {
		return func() {}
	}
	path := filepath.Join(n.dataDir(), runsFileName)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if n.history == nil || n.Server.Groups == nil {
			_ = os.Remove(path)
			return
		}
		if err := n.loadRuns(path); err != nil {
			n.log.Warn("the saved runs of scheduled jobs cannot be read, so their history begins anew", "file", path, "error", err)
		}
		n.saveRuns(ctx, path)
	}()
	return func() {
		cancel()
		select {
		case <-done:
		case <-time.After(runsFileStopLimit):
		}
	}
}

func (n *node) loadRuns(path string) error {
	defer inflight.Begin(path, "the runs of scheduled jobs from before this start are missing")()
	data, err := files.ReadOptional(path)
	if err != nil || data == nil {
		return err
	}
	return n.history.LoadRuns(data)
}

// saveRuns keeps the file current until ctx is done, and then updates it a last time.
func (n *node) saveRuns(ctx context.Context, path string) {
	var saved []byte // the file's contents; nil if this process has not written it, or has deleted it
	hasWarned := false
	for {
		isLast := ctx.Err() != nil
		pause := runsFileInterval
		if data := n.history.MarshalRuns(); !bytes.Equal(data, saved) {
			pause = max(pause, time.Duration(len(data))*time.Second/runsFileByteRate)
			saved = data
			err := replaceOrDelete(path, data)
			if err != nil {
				saved = nil
			}
			if err != nil && !hasWarned {
				n.log.Warn("the runs of scheduled jobs cannot be saved, so a restart would forget them", "error", err)
			}
			hasWarned = err != nil
		}
		if isLast {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

// replaceOrDelete replaces a file in one step. After a failure, it leaves none.
func replaceOrDelete(path string, data []byte) error {
	defer inflight.Begin(path, "the runs of scheduled jobs are not saved")()
	next := path + ".new"
	err := os.WriteFile(next, data, 0o600)
	if err == nil {
		err = os.Rename(next, path)
	}
	if err != nil {
		_ = os.Remove(next)
		_ = os.Remove(path)
	}
	return err
}
