package prepare

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLockKeepsOtherRunsOut(t *testing.T) {
	for _, mode := range []os.FileMode{0o700, 0o500} {
		dir := t.TempDir()
		if err := os.Chmod(dir, mode); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the second time shows that unlock has worked
			unlock, err := Lock(dir)
			if err != nil {
				t.Fatalf("mode %v: locking a free directory: %v", mode, err)
			}
			if _, err := Lock(dir); err == nil {
				t.Errorf("mode %v: a second run got the lock, want an error", mode)
			}
			unlock()
		}
	}
}

func TestLockOfAMissingDirectoryCreatesNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	unlock, err := Lock(dir)
	if err != nil {
		t.Fatal(err)
	}
	unlock()
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("Stat returns %v, want that the directory does not exist", err)
	}
}
