package prepare

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	"github.com/gofrs/flock"
)

// neverReopen makes flock return an I/O error as it is. By default, the library then reopens the path for writing. A
// directory refuses that with EISDIR, which Lock would take for a file system without locks. The library has no option
// for this, but reopens only a file whose mode has all the given bits, and no open directory is a symbolic link.
var neverReopen = flock.SetPermissions(os.ModeSymlink)

// Lock keeps other runs out of a directory until unlock is called or the process exits. If the directory does
// not exist yet, or its file system has no locks, Lock succeeds without locking; each node has its own lock
// too.
func Lock(dir string) (unlock func(), err error) {
	// Locking the directory itself leaves no file, and needs no right to write.
	lock := flock.New(dir, flock.SetFlag(os.O_RDONLY), neverReopen)
	if runtime.GOOS == "windows" { // it locks only files
		lock = flock.New(filepath.Join(dir, ".lock"))
	}
	locked, err := lock.TryLock()
	switch {
	case err == nil && !locked:
		return nil, fmt.Errorf("another cluster apply or prepare is using %s: wait until it has finished", dir)
	case isTransient(err):
		return nil, fmt.Errorf("locking %s: %w", dir, err)
	}
	return func() { _ = lock.Unlock() }, nil
}

// isTransient reports whether err is a fault or a shortage, which does not show that a directory cannot be locked.
func isTransient(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{syscall.EIO, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE}, errno)
}
