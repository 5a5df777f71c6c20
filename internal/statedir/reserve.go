package statedir

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// The file "reserve" occupies the room for a state that lists all stored leases. On a full disk, the
// next state is written into it, and the two swap names. So no other program can take the room, and
// a release, a planned stop and a start all find it. A new lease is confirmed only if the reserve covers it.

const (
	// reserveMargin is room for the short locks of a planned stop.
	reserveMargin = 32 << 10

	// databaseMargin is room for the pages that even an empty database needs.
	databaseMargin = 64 << 10

	blockSize = 4 << 10
)

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// fitReserve grows the reserve as far as needed and possible, or shrinks one that is far too large.
func (d *Dir) fitReserve() error {
	need := d.stored.size + reserveMargin
	if d.database != nil { // when the reserve becomes the state, the room of the database has to replace it
		need += max(0, d.stored.size-d.database.left.Size())
	}
	need -= need % blockSize
	have := sizeOf(d.file(reserveFile))
	if have > 2*need {
		return os.Truncate(d.file(reserveFile), need)
	}
	if have >= need {
		return nil
	}
	f, err := os.OpenFile(d.file(reserveFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(writeZeros(f, need-have), f.Close())
}

// dropDatabase removes the file "leases", which the state no longer refers to. If it is larger than the reserve, it becomes that.
func (d *Dir) dropDatabase() {
	d.closeDatabase()
	if sizeOf(d.file(leasesFile)) > sizeOf(d.file(reserveFile)) {
		_ = os.Rename(d.file(leasesFile), d.file(reserveFile))
	}
	_ = os.Remove(d.file(leasesFile))
}

// swapReserve makes the reserve the state.
func (d *Dir) swapReserve() error {
	if unix.Renameat2(unix.AT_FDCWD, d.file(reserveFile), unix.AT_FDCWD, d.file(stateFile), unix.RENAME_EXCHANGE) == nil {
		return nil
	}
	return os.Rename(d.file(reserveFile), d.file(stateFile)) // there is no state yet, or the file system cannot swap
}

// mayFitDatabase is false if a new database would only fill the disk.
func (d *Dir) mayFitDatabase() bool {
	var fs unix.Statfs_t
	if unix.Statfs(d.path, &fs) != nil || fs.Blocks == 0 {
		return true
	}
	return fs.Bavail*uint64(fs.Bsize) >= uint64(2*d.stored.size+databaseMargin)
}

// probeRoom returns an error if a directory has no room for so many bytes. It leaves no file.
func probeRoom(dir string, size int64) error {
	f, err := os.OpenFile(dir, unix.O_TMPFILE|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(writeZeros(f, size), f.Close())
	}
	var fs unix.Statfs_t
	switch {
	case isFull(err):
		return err
	case err != nil && unix.Statfs(dir, &fs) == nil && fs.Blocks != 0 && fs.Bfree*uint64(fs.Bsize) < uint64(size): // no O_TMPFILE
		return unix.ENOSPC
	}
	return nil
}

// writeZeros stands in for fallocate, which not all file systems have.
func writeZeros(w io.Writer, n int64) (err error) {
	zeros := make([]byte, min(n, bufferSize))
	for ; n > 0 && err == nil; n -= int64(len(zeros)) {
		_, err = w.Write(zeros[:min(n, int64(len(zeros)))])
	}
	return err
}

// sizeOf returns 0 for anything but a regular file.
func sizeOf(path string) int64 {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
		return info.Size()
	}
	return 0
}
