package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/sys"
)

// diskKind is the kind of file system that holds a node's data.
type diskKind uint8

const (
	// plain is a directory of the machine's own disk.
	plain diskKind = iota
	// memory is a small file system in memory, which can be filled.
	memory
	// image is a small ext4 file system with a journal, in a file. It can be filled, and it can fail:
	// the kernel then drops unsynced writes, as in a power loss.
	image
)

// diskSize has room for a few WAL segments and snapshots.
const diskSize = "192M"

// bestDisk returns image if this machine can mount one in dir, and memory otherwise.
func bestDisk(dir string) diskKind {
	n := newNode(dir, 0, image)
	defer os.Remove(n.imageFile())
	if err := n.prepare(); err != nil {
		return memory
	}
	unix.Unmount(n.Data, 0)
	os.Remove(n.Data)
	return image
}

// imageFile returns the path of the node's file system image.
func (n *node) imageFile() string { return filepath.Join(n.dir, n.Name+".img") }

// prepare creates and mounts the node's disk.
func (n *node) prepare() error {
	if err := os.MkdirAll(n.Data, 0o755); err != nil {
		return err
	}
	switch n.disk {
	case memory:
		if err := unix.Mount("tmpfs", n.Data, "tmpfs", 0, "size="+diskSize); err != nil {
			return fmt.Errorf("a disk for %s: %w", n.Name, err)
		}
	case image:
		for _, step := range [][]string{
			{"truncate", "--size", diskSize, n.imageFile()},
			{"mkfs.ext4", "-q", "-F", "-b", "4096", "-J", "size=4", n.imageFile()},
		} {
			if err := runTool("", step[0], step[1:]...); err != nil {
				return err
			}
		}
		return n.mountImage()
	}
	return nil
}

func (n *node) mountImage() error {
	return runTool("", "mount", "-o", "loop,noatime", n.imageFile(), n.Data)
}

// cutPower makes all further I/O on the node's disk fail, and discards unsynced writes.
func (n *node) cutPower() error {
	const (
		shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
		noLogFlush = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
	)
	d, err := os.Open(n.Data)
	if err != nil {
		return err
	}
	defer d.Close()
	return unix.IoctlSetPointerInt(int(d.Fd()), shutdown, noLogFlush)
}

// repair remounts the disk after cutPower. The node's process must have exited.
func (n *node) repair() error {
	if err := unix.Unmount(n.Data, 0); err != nil {
		return fmt.Errorf("the disk of %s: %w", n.Name, err)
	}
	if err := n.mountImage(); err != nil {
		return err
	}
	n.powerCuts++
	if n.hasZeroFill() {
		n.cutsInFill++
	}
	return nil
}

// hasZeroFill reports whether the node has a log with written blocks well beyond its records.
func (n *node) hasZeroFill() bool {
	const margin = 8 << 10
	path, used, err := n.lastLog()
	if err != nil {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	extents, _ := sys.Extents(f)
	return slices.ContainsFunc(extents, func(e sys.Extent) bool { return !e.Preallocated && e.End > int64(used)+margin })
}

// fill uses up all free space on the node's disk. The returned function frees it again.
func (n *node) fill() (end func() error, err error) {
	path := filepath.Join(n.Data, "filler")
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	block := make([]byte, 1<<16)
	for len(block) > 0 {
		if _, err := f.Write(block); errors.Is(err, unix.ENOSPC) {
			block = block[:len(block)/2]
		} else if err != nil {
			return nil, err
		}
	}
	return func() error { return removeDurably(path) }, f.Sync()
}

// removeDurably keeps a later power cut from bringing the file back. The syncs of a node rarely commit the journal.
func removeDurably(path string) error {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return errors.Join(os.Remove(path), dir.Sync())
}

// wipe empties the node's disk.
func (n *node) wipe() error {
	entries, err := os.ReadDir(n.Data)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(n.Data, e.Name())); err != nil {
			return err
		}
	}
	return nil
}
