// Package files tells a missing file from a failed attempt to find it, and makes new names durable. The packages
// that store data or configuration call it. They create a file that is missing, so mistaking an I/O error for a
// missing file would overwrite data. It keeps no state.
package files

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
)

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// Exists reports whether path names anything, even a broken link.
func Exists(path string) (bool, error) {
	_, err := os.Lstat(path)
	if isMissing(err) {
		return false, nil
	}
	return err == nil, err
}

// ReadOptional returns the contents of a file, or nil if it is missing.
func ReadOptional(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if isMissing(err) {
		return nil, nil
	}
	return data, err
}

// List returns the sorted names in dir that end with suffix. A missing directory has none.
func List(dir, suffix string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !isMissing(err) {
		return nil, err
	}
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), suffix) {
			names = append(names, entry.Name())
		}
	}
	return names, nil
}
