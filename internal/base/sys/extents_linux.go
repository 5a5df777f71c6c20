package sys

import (
	"math"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These are FS_IOC_FIEMAP, and the FIEMAP_EXTENT flags of its result.
const (
	fiemapRequest   = 0xC020660B
	extentLast      = 0x1
	extentUnwritten = 0x800
	extentShared    = 0x2000
)

// fiemap is the kernel's struct fiemap, with room for some extents.
type fiemap struct {
	start, length          int64
	_, mapped, capacity, _ uint32
	extents                [32]struct {
		start, _, length, _, _ int64
		flags, _, _, _         uint32
	}
}

// Extents returns a file's extents in order. Holes have none. It starts no writeback, and so consumes no error of one.
func Extents(f *os.File) ([]Extent, error) {
	var all []Extent
	var m fiemap
	m.capacity = uint32(len(m.extents))
	for {
		m.length = math.MaxInt64 - m.start
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fiemapRequest, uintptr(unsafe.Pointer(&m)))
		if errno != 0 {
			return nil, &os.PathError{Op: "fiemap", Path: f.Name(), Err: errno}
		}
		for _, e := range m.extents[:m.mapped] {
			all = append(all, Extent{
				Start:        e.start,
				End:          e.start + e.length,
				Shared:       e.flags&extentShared != 0,
				Preallocated: e.flags&^extentLast == extentUnwritten,
			})
		}
		if m.mapped < m.capacity {
			return all, nil
		}
		m.start = all[len(all)-1].End
	}
}

// SharesBlocks reports whether a file has blocks in common with a copy (a reflink). It is false if the
// file system does not tell.
func SharesBlocks(f *os.File) bool {
	extents, _ := Extents(f)
	return slices.ContainsFunc(extents, func(e Extent) bool { return e.Shared })
}

// OverwritesInPlace reports whether path is on ext4 or XFS, where a second write to an unshared block needs no new one.
func OverwritesInPlace(path string) bool {
	var s unix.Statfs_t
	err := unix.Statfs(path, &s)
	return err == nil && (s.Type == unix.EXT4_SUPER_MAGIC || s.Type == unix.XFS_SUPER_MAGIC)
}
