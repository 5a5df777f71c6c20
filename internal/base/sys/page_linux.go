package sys

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// CreatePage creates a file of zeros on tmpfs, and maps it. What is stored in the mapping outlives this process, and
// waits for no disk.
func CreatePage(path string, size int) (mapped []byte, err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	defer func() {
		if err != nil {
			os.Remove(path)
		}
	}()
	if err := checkPage(f); err != nil {
		return nil, err
	}
	if _, err := f.Write(make([]byte, size)); err != nil { // a store into a hole would crash on a full tmpfs
		return nil, err
	}
	return unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
}

// UnmapPage ends the mapping of CreatePage.
func UnmapPage(mapped []byte) error { return unix.Munmap(mapped) }

// ReadPage returns the contents of a file that CreatePage has made.
func ReadPage(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := checkPage(f); err != nil {
		return nil, err
	}
	return io.ReadAll(f)
}

// checkPage fails if another user can write the file, or if it is on a disk. After a power cut, a disk would show
// older contents.
func checkPage(f *os.File) error {
	var file unix.Stat_t
	var system unix.Statfs_t
	if err := errors.Join(unix.Fstat(int(f.Fd()), &file), unix.Fstatfs(int(f.Fd()), &system)); err != nil {
		return err
	}
	if uint32(system.Type) != unix.TMPFS_MAGIC {
		return fmt.Errorf("%s is not on tmpfs", f.Name())
	}
	isRegular := file.Mode&unix.S_IFMT == unix.S_IFREG
	if !isRegular || int(file.Uid) != os.Geteuid() || file.Mode&0o022 != 0 {
		return fmt.Errorf("%s is not a file that only this user can write", f.Name())
	}
	return nil
}

// FileID returns a text that differs between a file and its copy.
func FileID(f *os.File) (string, error) {
	var file unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &file)
	return fmt.Sprintf("%x-%x", file.Dev, file.Ino), err
}
