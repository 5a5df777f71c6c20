package files

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// Place is where files are kept. It decides which refusals of a sync are tolerated.
type Place int

const (
	// Server is for a node's data and settings.
	Server Place = iota
	// Workstation is for the files of "certs" and "cluster prepare", which may be on a shared folder or a USB stick.
	Workstation
)

// MakeDirs is os.MkdirAll, but syncs the parent of each new directory.
func (p Place) MakeDirs(path string, mode fs.FileMode) error {
	found, err := Exists(path)
	if err != nil {
		return err
	}
	parent := filepath.Dir(filepath.Clean(path))
	if found || parent == path {
		return os.MkdirAll(path, mode) // which refuses a file
	}
	if err := p.MakeDirs(parent, mode); err != nil {
		return err
	}
	if err := os.MkdirAll(path, mode); err != nil {
		return err
	}
	if err := p.Sync(parent); err != nil {
		_ = os.Remove(path) // the next attempt would take it for durable
		return err
	}
	return nil
}

// Sync makes files, or the names in directories, durable. It skips a path that no attempt could sync: one that is
// missing, that the user may not read, or whose file system lacks the call, as some shared folders do.
func (p Place) Sync(paths ...string) error {
	if runtime.GOOS == "windows" { // it syncs only what is open for writing
		return nil
	}
	for _, path := range paths {
		f, err := os.Open(path)
		if isMissing(err) || errors.Is(err, fs.ErrPermission) {
			continue
		}
		if err != nil {
			return err
		}
		if err := p.syncAndClose(f, os.O_RDONLY); err != nil {
			return err
		}
	}
	return nil
}

// SyncAndClose syncs a file that is open for writing, if its file system can, and closes it.
func (p Place) SyncAndClose(f *os.File) error { return p.syncAndClose(f, os.O_WRONLY) }

func (p Place) syncAndClose(f *os.File, access int) error {
	err := f.Sync()
	if IsUnsupported(err) || p == Workstation && isRefusal(err, f, access) {
		err = nil
	}
	return errors.Join(err, f.Close())
}

// isRefusal reports whether err is how some file systems say that they cannot sync f. Elsewhere, the same errors
// can mean that a write was lost.
func isRefusal(err error, f *os.File, access int) bool {
	switch {
	case errors.Is(err, syscall.EACCES): // SMB
		return access == os.O_RDONLY
	case errors.Is(err, syscall.EBADF): // virtiofs
		info, err := f.Stat()
		return err == nil && info.IsDir()
	}
	return errors.Is(err, syscall.ENOTTY) // exFAT on macOS
}

// IsUnsupported reports whether err says that the file system does not support the operation.
func IsUnsupported(err error) bool {
	return errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported)
}
