package node

import (
	"fmt"
	"strconv"

	"ticketing.example/cluster"
	"ticketing.example/internal/base/sys"
	"ticketing.example/internal/config/setting"
	"ticketing.example/loop"
	"ticketing.example/server/admin"
)

// ClusterFiles is how many file descriptors a cluster member may need for peers, its log and snapshots.
const ClusterFiles = 160 + cluster.MaxSilentConns

// FilesNeeded returns how many file descriptors a node may use at once: for client connections, event loops,
// admin connections and the process itself, plus extraFiles, such as ClusterFiles.
func FilesNeeded(maxConnections, loops, extraFiles int) uint64 {
	return uint64(extraFiles + maxConnections + loops*loop.DescriptorsPerLoop + admin.MaxConnections + loop.DescriptorsForItself)
}

// EnsureFileLimit raises RLIMIT_NOFILE as far as allowed, and returns an error if the settings need more.
// Failing at startup is better than running out of descriptors under load.
func EnsureFileLimit(maxConnections, loops, extraFiles int) error {
	limit, err := sys.RaiseFileLimit()
	if err != nil {
		return fmt.Errorf("reading RLIMIT_NOFILE: %w", err)
	}
	need := FilesNeeded(maxConnections, loops, extraFiles)
	if limit < need {
		err := setting.Refuse("MAX_CONNECTIONS (--max-connections)", strconv.Itoa(maxConnections),
			fmt.Sprintf("needs %d open files and RLIMIT_NOFILE allows %d; raise that limit or lower the setting", need, limit))
		err.Machine = true
		return err
	}
	return nil
}
