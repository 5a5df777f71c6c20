package prepare

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
)

var errLocked = errors.New("locked")

// Lock keeps other runs out of a directory until unlock is called or the process exits. If the directory does
// not exist yet, or its file system has no locks, Lock succeeds without locking; each node has its own lock
// too.
func Lock(dir string) (unlock func(), err error) {
	unlock, err = lockDir(dir)
	switch {
	case errors.Is(err, errLocked):
		return nil, fmt.Errorf("another cluster apply or prepare is using %s: wait until it has finished", dir)
	case mayPass(err):
		return nil, fmt.Errorf("locking %s: %w", dir, err)
	case err != nil:
		return func() {}, nil
	}
	return unlock, nil
}

// mayPass reports whether err is a fault or a shortage, which does not show that a directory cannot be locked.
func mayPass(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{syscall.EIO, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE}, errno)
}
