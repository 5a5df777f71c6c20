package storage

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

// An empty file in the data directory names each new maximum of MAX_HOLD, so that a recovery knows
// how long leases may last without the node's settings.
const maxHoldMarker = "max-hold-"

func RecordMaxHold(dir string, hold time.Duration) error {
	if hold <= RecordedMaxHold(dir) {
		return nil
	}
	if err := os.WriteFile(filepath.Join(dir, maxHoldMarker+hold.String()), nil, fileutil.PrivateFileMode); err != nil {
		return err
	}
	return syncDir(dir)
}

func RecordedMaxHold(dir string) (longest time.Duration) {
	names, _ := fileutil.ReadDir(dir) // the log in it has just been read
	for _, name := range names {
		if text, ok := strings.CutPrefix(name, maxHoldMarker); ok {
			hold, _ := time.ParseDuration(text)
			longest = max(longest, hold)
		}
	}
	return longest
}
