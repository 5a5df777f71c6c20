package servertest

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// tmpfsPath is a tmpfs. On a busy machine, a disk can take seconds to sync a file.
const tmpfsPath = "/dev/shm"

// DataDir returns a temporary directory for a cluster's WALs, which grow in steps of 64 MiB.
// It is in memory if there is room.
func DataDir(t testing.TB) string {
	t.Helper()
	return tempDirInMemory(t, 4<<30)
}

// SocketDir returns a temporary directory for Unix sockets, whose paths must be short.
func SocketDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "ticketing-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// StateDir returns a temporary directory for STATE_DIR. It is in memory if there is room.
func StateDir(t testing.TB) string {
	t.Helper()
	return tempDirInMemory(t, 16<<20)
}

func tempDirInMemory(t testing.TB, minFree uint64) string {
	t.Helper()
	var fs unix.Statfs_t
	if err := unix.Statfs(tmpfsPath, &fs); err != nil || fs.Bavail*uint64(fs.Frsize) < minFree {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(tmpfsPath, "ticketing-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
