package statedir

import (
	"bytes"
	"os"
	"path/filepath"
)

// A cluster may bootstrap in the directory of a standalone server only if that server has never granted a key.
// The file "unused" records this, as an exact copy of the file "state". A server that runs rewrites the state, and
// the copy then no longer matches.

func (d *Dir) markUnused(p Plan) error {
	if err := overwrite(d.file(unusedFile), textVersion, p, nil, 0); err != nil {
		return err
	}
	return d.dir.Sync()
}

func isUnused(path string) bool {
	mark, err := os.ReadFile(filepath.Join(path, unusedFile))
	if err != nil || len(mark) == 0 || sizeOf(filepath.Join(path, stateFile)) != int64(len(mark)) {
		return false
	}
	state, err := os.ReadFile(filepath.Join(path, stateFile))
	return err == nil && bytes.Equal(state, mark)
}
