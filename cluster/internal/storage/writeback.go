package storage

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap/snappb"
	"google.golang.org/protobuf/proto"

	"ticketing.example/internal/base/files"
	"ticketing.example/internal/base/sys"
)

// After a failed sync, Linux keeps the unwritten pages in its cache, marked clean. Reads return them and later syncs
// succeed, but the disk never gets them. A node that appended behind them would find a hole after the next reboot.
//
// So a start compares each file that it reads with the disk, and writes back what the disk lacks. It must not just
// drop those pages: releases up to 0.13.0 did append behind them, and the cache then has the only copy of
// acknowledged records.
//
// Only bytes that pass their checksums are written, each to its own place. So a power cut leaves each sector either
// as it was, or right. The bytes after them need no care: a start refuses them as damage, or truncates them (tail.go).

const (
	compareChunk = 1 << 20 // the size of one read
	compareBlock = 4 << 10 // the size of one write
)

var errNotStored = fmt.Errorf("the disk does not return what was written to it: %w", syscall.EIO)

// writeBackLog makes the disk have the WAL's segments as reads return them.
func (d *Disk) writeBackLog() error {
	last, err := lockLastSegment(d.walDir()) // fails if a node runs here
	if err != nil {
		return err
	}
	defer last.Close()
	names, err := files.List(d.walDir(), ".wal")
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := d.writeBack(filepath.Join(d.walDir(), name), validPrefix); err != nil {
			return err
		}
	}
	return syncDir(d.walDir()) // the last process may have exited before it synced a new segment's name
}

// validSnapshotLength returns the length of a snapshot file that passes its checksum, or else 0.
func validSnapshotLength(data []byte) int {
	var s snappb.Snapshot
	if proto.Unmarshal(data, &s) != nil || crc32.Checksum(s.GetData(), castagnoli) != s.GetCrc() {
		return 0
	}
	return len(data)
}

// writeBack writes the blocks of a file that only the page cache has. validLength says how many of the file's leading
// bytes pass their checksums. Without direct I/O, it does nothing.
func (d *Disk) writeBack(path string, validLength func([]byte) int) error {
	cached, err := os.Open(path)
	if err != nil {
		return err
	}
	defer cached.Close()
	blocks, err := differingBlocks(path, cached) // in the usual case, this spares the memory and the checksums
	if files.IsUnsupported(err) {
		return nil
	}
	if err != nil || len(blocks) == 0 {
		return err
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return d.rewrite(path, data[:validLength(data)])
}

// rewrite makes the file on the disk begin with want.
func (d *Disk) rewrite(path string, want []byte) error {
	blocks, err := differingBlocks(path, bytes.NewReader(want))
	if err != nil || len(blocks) == 0 {
		return err
	}
	d.log.Warn("writing data again that is in memory, but not on the disk", "file", path, "blocks", len(blocks))
	if err := writeBlocks(path, want, blocks); err != nil {
		return err
	}
	blocks, err = differingBlocks(path, bytes.NewReader(want))
	if err != nil || len(blocks) == 0 {
		return err
	}
	return fmt.Errorf("byte %d of %s: %w", blocks[0], filepath.Base(path), errNotStored)
}

// writeBlocks durably writes the blocks of data that begin at the given offsets. It writes through the cache,
// which so keeps its copy if the disk still fails.
func writeBlocks(path string, data []byte, offsets []int) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, at := range offsets {
		if _, err := f.WriteAt(blockAt(data, at), int64(at)); err != nil {
			return err
		}
	}
	return f.Sync()
}

// differingBlocks returns the offsets of the blocks of want that the file on the disk does not have.
func differingBlocks(path string, want io.ReaderAt) (offsets []int, err error) {
	disk, err := sys.OpenDirect(path)
	if err != nil {
		return nil, err
	}
	defer disk.Close()
	wanted, stored := make([]byte, compareChunk), sys.DirectBuffer(compareChunk)
	for start := 0; ; start += compareChunk {
		n, err := want.ReadAt(wanted, int64(start))
		if err != nil && err != io.EOF {
			return nil, err
		}
		differing, err := compare(disk, start, wanted[:n], stored)
		if err != nil {
			return nil, err
		}
		offsets = append(offsets, differing...)
		if n < compareChunk {
			return offsets, nil
		}
	}
}

// compare is differingBlocks for the bytes that begin at start. A block that the disk cannot read differs too: ext4
// may answer so for the blocks of a failed write, until they are written again.
func compare(disk *os.File, start int, want, buffer []byte) (offsets []int, err error) {
	chunkErr := readDirect(disk, start, buffer, len(want))
	for at := 0; at < len(want); at += compareBlock {
		wanted, stored := blockAt(want, at), blockAt(buffer, at)
		err := chunkErr
		if errors.Is(err, syscall.EIO) {
			err = readDirect(disk, start+at, stored, len(wanted))
		}
		if err != nil && !errors.Is(err, syscall.EIO) {
			return nil, err
		}
		if err != nil || !bytes.HasPrefix(stored, wanted) {
			offsets = append(offsets, start+at)
		}
	}
	return offsets, nil
}

// readDirect reads at least n bytes. Unlike ReadAt, it does not read again at the file's end, which may be unaligned.
func readDirect(disk *os.File, at int, buffer []byte, n int) error {
	if _, err := disk.Seek(int64(at), io.SeekStart); err != nil {
		return err
	}
	_, err := io.ReadAtLeast(disk, buffer, n)
	return err
}

func blockAt(data []byte, at int) []byte { return data[at:min(at+compareBlock, len(data))] }
