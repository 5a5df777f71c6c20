// Package sys wraps the Linux system calls that the server makes outside its event loops, so that the server
// also compiles for macOS and Windows. There the functions do nothing or fail, which is enough for a single
// in-memory node. The package keeps no state.
package sys

// Read, Write and Search are the mode bits of Access.
const Read, Write, Search = 4, 2, 1

// Space is the capacity of a file system, in bytes. Size is 0 if unknown.
type Space struct {
	Size, Free uint64
	Available  uint64 // free bytes that a non-root user may use
}

// Extent is a range of a file's bytes that has blocks on the disk.
type Extent struct {
	Start, End   int64
	Shared       bool // a copy (a reflink) has the same blocks
	Preallocated bool // the blocks belong to this file alone, and no write to them has reached the disk
}

// FileSystem is a kind of file system.
type FileSystem int

// The values of a FileSystem.
const (
	OtherFS  FileSystem = iota // also if the kind is unknown
	MemoryFS                   // tmpfs or ramfs
	OverlayFS
)
