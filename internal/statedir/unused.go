package statedir

import (
	"bytes"
	"os"
	"path/filepath"
)

// The file "unused" is a copy of a state whose servers have never granted a key. It is a file of its
// own so that older releases can read the state. If one of them runs, the copy no longer matches.

func (d *Dir) markUnused(p Plan) error {
	if err := overwrite(d.file(unusedFile), version, p, nil, 0); err != nil {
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
