package prepare

import (
	"errors"
	"fmt"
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
	case err != nil:
		return func() {}, nil
	}
	return unlock, nil
}
