package sys

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// OpenDirect opens a file for reads that bypass the page cache, and leave it as it is. They need a DirectBuffer.
func OpenDirect(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
}

// DirectBuffer returns memory that is aligned for direct I/O on any device.
func DirectBuffer(size int) []byte {
	const alignment = 64 << 10
	b := make([]byte, size+alignment)
	skip := alignment - uintptr(unsafe.Pointer(&b[0]))%alignment
	return b[skip:][:size]
}

// Evict asks the kernel to drop a file's clean pages from the page cache, which include those of a failed write.
func Evict(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // a sandbox may forbid it
}

// DisableReadahead makes reads through f cache only what they ask for, in single pages. Other descriptors are unaffected.
func DisableReadahead(f *os.File) error {
	return os.NewSyscallError("fadvise", unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM))
}
