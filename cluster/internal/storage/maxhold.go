package storage

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

// maxHoldMarker is the prefix of empty files in the data directory that record each new maximum of MAX_HOLD, the
// longest time that a lock can be held. The recovery from a lost quorum (cluster/recover.go) pauses grants until
// all old leases have expired. These files tell it how long that may take, without the node's settings.
const maxHoldMarker = "max-hold-"

// RecordMaxHold durably records hold, if it exceeds all recorded values.
func RecordMaxHold(dir string, hold time.Duration) error {
	recorded, err := RecordedMaxHold(dir)
	if err != nil || hold == 0 {
		return err
	}
	if hold <= recorded {
		return syncDir(dir) // the sync of an earlier attempt may have failed
	}
	if err := os.WriteFile(filepath.Join(dir, maxHoldMarker+hold.String()), nil, fileutil.PrivateFileMode); err != nil {
		return err
	}
	return syncDir(dir)
}

// RecordedMaxHold returns the highest recorded value, or 0.
func RecordedMaxHold(dir string) (longest time.Duration, err error) {
	names, err := fileutil.ReadDir(dir)
	for _, name := range names {
		if text, ok := strings.CutPrefix(name, maxHoldMarker); ok {
			hold, _ := time.ParseDuration(text)
			longest = max(longest, hold)
		}
	}
	return longest, err
}
