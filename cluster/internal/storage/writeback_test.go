package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// failWriteback writes data to a file, but only the page cache gets it.
func failWriteback(t *testing.T, v *servertest.Volume, path string, data []byte, at int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	must(t, err)
	defer f.Close()
	must(t, unix.Fallocate(int(f.Fd()), 0, at, int64(len(data))))
	must(t, v.Sync())
	_, err = f.WriteAt(data, at)
	must(t, err)
	must(t, v.FailWriteback(f))
}

// loseWrite closes the log, and adds an entry to it that only the page cache has.
func (l *testLog) loseWrite(t *testing.T, v *servertest.Volume) {
	t.Helper()
	must(t, l.Close())
	twin := &testLog{t: t, saved: l.saved, Disk: &Disk{dir: servertest.DataDir(t), log: l.log}}
	must(t, os.CopyFS(twin.dir, os.DirFS(l.dir)))
	twin.reopen(l.last())
	twin.grow(1, 3*block)
	must(t, twin.Close())
	failWriteback(t, v, l.segmentPath(), twin.read(twin.segmentPath())[l.end():twin.end()], l.end())
	l.saved = twin.saved
}

// appendUnchecked adds entries to the closed log without a look at the disk, as release 0.13.0 does.
func (l *testLog) appendUnchecked(writes, size int) {
	var err error
	l.wal, err = wal.Open(l.etcdLog, l.walDir(), &walpb.Snapshot{Index: new(uint64(0)), Term: new(uint64(0))})
	must(l.t, err)
	_, _, _, err = l.wal.ReadAll()
	must(l.t, err)
	l.turnFillOff()
	l.grow(writes, size)
	must(l.t, l.Close())
}

// reboot requires all saved entries after a power cut.
func (l *testLog) reboot(v *servertest.Volume) {
	l.t.Helper()
	must(l.t, l.Close())
	must(l.t, v.CutPower())
	l.reopen(l.last())
}

func onEachJournal(t *testing.T, test func(*testing.T, *servertest.Volume)) {
	for _, fs := range []servertest.FileSystem{servertest.Ext4, servertest.XFS} {
		t.Run(fs.Title, func(t *testing.T) { test(t, newVolume(t, fs)) })
	}
}

func TestFailedSyncLeavesNoHole(t *testing.T) {
	meanwhile := map[string]func(*testLog, *servertest.Volume){
		"nothing":             func(*testLog, *servertest.Volume) {},
		"writes behind it":    func(l *testLog, _ *servertest.Volume) { l.appendUnchecked(5, block) },
		"a segment behind it": func(l *testLog, _ *servertest.Volume) { l.appendUnchecked(5, int(wal.SegmentSizeBytes/3)) },
		"a start on the failing disk": func(l *testLog, v *servertest.Volume) {
			l.appendUnchecked(5, block)
			must(l.t, v.Sync())
			must(l.t, v.SetFailing(true))
			_, _, err := Open(l.dir, l.log)
			must(l.t, v.SetFailing(false))
			if !strings.Contains(fmt.Sprint(err), "start the node again with its data") {
				l.t.Fatalf("Open on a failing disk: %v, want the advice to start the node again with its data", err)
			}
		},
		"a check": func(l *testLog, _ *servertest.Volume) {
			_, err := l.readOnly()
			must(l.t, err)
		},
	}
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		for blocks, size := range map[string]int{"preallocated": 100, "filled": minFillInterval} {
			for name, happen := range meanwhile {
				t.Run(blocks+", "+name, func(t *testing.T) {
					l := newTestLog(t, filepath.Join(v.Dir, blocks, name))
					l.grow(3, size)
					l.loseWrite(t, v)
					happen(l, v)
					l.reopen(l.last())
					l.grow(3, 100)
					l.reboot(v)
					if !strings.Contains(l.said.String(), "writing data again") {
						t.Error("no start has reported the missing blocks")
					}
				})
			}
		}
	})
}

// A start has failed to clear a spare segment, and the next one must not trust the zeros in the cache.
func TestFailedSyncOfASpareSegment(t *testing.T) {
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		l := newTestLog(t, v.Dir)
		must(t, l.Close())
		must(t, os.WriteFile(l.walDir()+"/0.tmp", text(2*block), 0o600))
		failWriteback(t, v, l.walDir()+"/0.tmp", make([]byte, 2*block), 0)
		l.clearSpareSegments()
		must(t, v.CutPower())
		if left := usedLength(l.read(l.walDir() + "/0.tmp")); left != 0 {
			t.Errorf("%d bytes of an old header are left", left)
		}
	})
}

// A snapshot file that only the cache has is found by a second attempt to write it, or by a start.
func TestFailedSyncOfASnapshot(t *testing.T) {
	s, other := snapshotAt(2, 1), newTestLog(t, servertest.DataDir(t))
	must(t, other.SaveSnapshot(s))
	data := other.read(only(t, other.snapDir()+"/*"))
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		for name, use := range map[string]func(*testLog, *raftpb.Snapshot){
			"saved again": func(l *testLog, s *raftpb.Snapshot) { must(t, l.SaveSnapshot(s)) },
			"recorded": func(l *testLog, s *raftpb.Snapshot) {
				must(t, l.recordSnapshotInWAL(s))
				l.restart()
			},
		} {
			l := newTestLog(t, filepath.Join(v.Dir, name))
			l.grow(5, 100)
			failWriteback(t, v, filepath.Join(l.snapDir(), snapName(1, 2)), data, 0)
			use(l, s)
			l.reboot(v)
			must(t, l.Close())
		}
	})
}

// Neither a sound log nor one whose cached records are damaged gets a write.
func TestOnlyIntactRecordsAreWrittenBack(t *testing.T) {
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		l := newTestLog(t, v.Dir)
		l.grow(8, block)
		must(t, l.Close())
		written := time.Unix(1, 0)
		must(t, os.Chtimes(l.segmentPath(), written, written))
		must(t, l.writeBackLog())
		if info, err := os.Stat(l.segmentPath()); err != nil || !info.ModTime().Equal(written) {
			t.Errorf("a sound log was written: %v", err)
		}
		failWriteback(t, v, l.segmentPath(), []byte("damage"), 2*block+sector)
		l.wantRefusal("damaged at byte")
		must(t, v.CutPower())
		l.reopen(l.last())
	})
}

func TestStartWithoutDirectIO(t *testing.T) {
	need.Slow(t)
	config, err := unix.Fsopen("ramfs", unix.FSOPEN_CLOEXEC)
	need.Require(t, err)
	defer unix.Close(config)
	must(t, unix.FsconfigCreate(config))
	mount, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { unix.Close(mount) })
	l := newTestLog(t, fmt.Sprint("/proc/self/fd/", mount))
	l.grow(5, 100)
	must(t, l.SaveSnapshot(snapshotAt(2, 1)))
	l.restart()
}

// The missing blocks are allocated, so writing them needs no space.
func TestWriteBackOnAFullDisk(t *testing.T) {
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		l := newTestLog(t, v.Dir)
		l.grow(3, 100)
		l.loseWrite(t, v)
		useAllSpace(t, v.Dir)
		must(t, l.writeBackLog())
		must(t, errors.Join(os.Truncate(v.Dir+"/ballast", 0), v.Sync(), v.CutPower()))
		l.reopen(l.last())
	})
}

// A power cut interrupts the write-back after any subset of its blocks. Each block is then as it was, or right.
func TestPowerCutDuringWriteBack(t *testing.T) {
	const lostBlocks = 4 // by loseWrite
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		for subset := range 1 << lostBlocks {
			l := newTestLog(t, filepath.Join(v.Dir, fmt.Sprint(subset)))
			l.grow(3, block)
			synced := l.last()
			l.loseWrite(t, v)
			want := l.read(l.segmentPath())[:l.end()]
			missing, err := differingBlocks(l.segmentPath(), bytes.NewReader(want))
			if err != nil || len(missing) != lostBlocks {
				t.Fatalf("missing blocks: %v, %v", missing, err)
			}
			var written, left []int
			for i, at := range missing {
				if subset&(1<<i) != 0 {
					written = append(written, at)
				} else {
					left = append(left, at)
				}
			}
			must(t, writeBlocks(l.segmentPath(), want, written))
			must(t, v.CutPower())
			missing, err = differingBlocks(l.segmentPath(), bytes.NewReader(want))
			must(t, err)
			for _, at := range missing {
				if !slices.Contains(left, at) {
					t.Fatalf("after a write of blocks %v, block %d is lost", written, at)
				}
			}
			l.reopen(synced)
			must(t, l.Close())
		}
	})
}

// A real segment takes many reads to compare.
func TestFailedSyncFarIntoASegment(t *testing.T) {
	useSegmentsOf(t, 3*compareChunk)
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		l := newTestLog(t, v.Dir)
		l.grow(1, 2*compareChunk-2*block) // the lost write spans the second and third read
		l.loseWrite(t, v)
		must(t, l.writeBackLog())
		must(t, v.CutPower())
		l.reopen(l.last())
	})
}

// Damage in the cache must not replace the good copy on the disk.
func TestOnlyAnIntactSnapshotIsWrittenBack(t *testing.T) {
	onEachJournal(t, func(t *testing.T, v *servertest.Volume) {
		l := newTestLog(t, v.Dir)
		l.grow(5, 100)
		s := snapshotAt(2, 1)
		s.Data = text(2 * block)
		must(t, l.SaveSnapshot(s))
		must(t, l.Close())
		failWriteback(t, v, only(t, l.snapDir()+"/*"), []byte("damage"), block)
		l.wantRefusal("crc mismatch")
		must(t, v.CutPower())
		l.reopen(l.last())
	})
}
