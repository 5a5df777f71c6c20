package prepare

import (
	"errors"
	"fmt"
)

var errLocked = errors.New("locked")

// Lock keeps other runs out of a directory until unlock is called or the process exits. A directory
// that does not exist yet, or whose file system has no locks, stays unlocked: each node has a lock too.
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
