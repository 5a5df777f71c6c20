package statedir

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The rule of these sweeps: confirmed leases come back, or the start says that the state is
// damaged and what to do. Check agrees with the start.

var pageSize = os.Getpagesize()

// dirFiles are the contents of a directory, by name.
type dirFiles map[string][]byte

func filesIn(t *testing.T, path string) dirFiles {
	t.Helper()
	entries, err := os.ReadDir(path)
	must(t, err)
	all := dirFiles{}
	for _, e := range entries {
		all[e.Name()], err = os.ReadFile(filepath.Join(path, e.Name()))
		must(t, err)
	}
	return all
}

func (all dirFiles) restore(t *testing.T, path string) {
	t.Helper()
	must(t, os.RemoveAll(path), os.Mkdir(path, 0o700))
	for name, data := range all {
		must(t, os.WriteFile(filepath.Join(path, name), data, 0o600))
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// start does what a server does before its first grant, and returns the leases that it found.
func start(t *testing.T, what, path string) (d *Dir, found []Lease, err error) {
	t.Helper()
	checkErr := Check(path)
	if d, err = Open(path); err == nil {
		var locks []Lock
		_, locks, _, err = read(d)
		for _, l := range locks {
			found = append(found, Lease{l.Key, l.Token, time.Duration(l.Lease) * time.Second, l.Terms})
		}
		if err == nil {
			err = d.Update(Plan{Tokens: 1 << 40}, 0, found)
		}
		if err != nil {
			d.Close()
		}
	}
	if (checkErr == nil) != (err == nil) {
		t.Fatalf("%s: Check says %v, and the start %v", what, checkErr, err)
	}
	slices.SortFunc(found, func(a, b Lease) int { return int(a.Token) - int(b.Token) })
	return d, found, err
}

func sameLeases(a, b []Lease) bool {
	return slices.EqualFunc(a, b, func(a, b Lease) bool {
		return bytes.Equal(a.Key, b.Key) && a.Token == b.Token && a.Expires == b.Expires && a.Terms == b.Terms
	})
}

// comesBack starts after a crash, and reports whether that was possible.
func comesBack(t *testing.T, what, path string, want []Lease) bool {
	t.Helper()
	d, found, err := start(t, what, path)
	if err != nil {
		if text := err.Error(); !strings.Contains(text, "remove "+filepath.Join(path, stateFile)) {
			t.Fatalf("%s: no way out: %v", what, err)
		}
		return false
	}
	if d.Close(); !sameLeases(found, want) {
		t.Fatalf("%s: %d leases come back, not the %d confirmed ones", what, len(found), len(want))
	}
	return true
}

// busy returns a running server whose database has a branch, free pages and a leaf of several pages.
func busy(t *testing.T, path string) (*Dir, []Lease) {
	t.Helper()
	all := keptRange(1, 60)
	var keys []string
	for i := range 16 {
		keys = append(keys, fmt.Sprintf("k%0118d%c", 0, 'a'+i))
	}
	for i := range 3 {
		all[30+i].Key = []byte(strings.ReplaceAll(strings.Join(keys, " "), "0000", fmt.Sprint("set", i)))
	}
	must(t, os.RemoveAll(path))
	d, err := Open(path)
	must(t, err)
	for _, part := range [][]Lease{all[:50], all[50:59], all[59:]} {
		update(t, d, 0, part...)
	}
	return d, all
}

// damages yields damaged copies of a file; nil is a removed one. It flips a bit of every so many
// bytes in the head of each page, where the references are, and of some behind it.
func damages(good []byte, every int) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		more := yield("removed", nil)
		try := func(bad []byte, format string, args ...any) { more = more && yield(fmt.Sprintf(format, args...), bad) }
		for at := 0; at < len(good); at += pageSize {
			size := min(pageSize, len(good)-at)
			try(good[:at:at], "cut to %d bytes", at)
			try(good[:at+size/2], "cut to %d bytes", at+size/2)
			for what, page := range map[string][]byte{
				"zeros": make([]byte, size), "ones": bytes.Repeat([]byte{255}, size), "the page before": good[max(0, at-pageSize):][:size],
			} {
				try(slices.Concat(good[:at], page, good[at+size:]), "%s at %d", what, at)
			}
			for i := 0; i < size && good[at]|good[at+min(8, size-1)] != 0; i += every {
				bad := bytes.Clone(good)
				bad[at+i] ^= 1 << (i % 7)
				if try(bad, "bit %d of byte %d", i%7, at+i); i > 96 {
					i += 500
				}
			}
		}
	}
}

// likeRelease030 makes the next commit as release 0.3.0 does: once, and without the mark.
func likeRelease030(t *testing.T, path string) {
	db, err := bolt.Open(filepath.Join(path, leasesFile), 0, &bolt.Options{NoFreelistSync: true})
	must(t, err)
	for _, name := range []string{markBucket, "none"} {
		must(t, db.Update(func(tx *bolt.Tx) error { tx.DeleteBucket([]byte(name)); return nil }))
	}
	must(t, db.Close())
}

func TestDamageBeforeAStart(t *testing.T) {
	need.Slow(t)
	path := filepath.Join(servertest.StateDir(t), "dir")
	for _, end := range []string{"crash", "crash of 0.3.0", "planned stop"} {
		d, want := busy(t, path)
		if end == "planned stop" {
			must(t, d.Write(Plan{Tokens: 99}, d.stored.locks(0, nil)))
		}
		if d.Close(); end == "crash of 0.3.0" {
			likeRelease030(t, path)
		}
		good := filesIn(t, path)
		if !comesBack(t, end, path, want) {
			t.Fatalf("%s: it is refused without damage", end)
		}
		for name, data := range good {
			for how, bad := range damages(data, 1) {
				what, all := fmt.Sprintf("%s, %s: %s", end, name, how), maps.Clone(good)
				if all[name] = bad; bad == nil {
					delete(all, name)
				}
				all.restore(t, path)
				if name == stateFile && bad == nil {
					if !comesBack(t, what, path, nil) {
						t.Fatalf("%s: no fresh start", what)
					}
				} else if !comesBack(t, what, path, want) && name != stateFile && name != leasesFile {
					t.Fatalf("%s: refused for a file without meaning", what)
				}
			}
		}
	}
}

// Either meta page has all confirmed leases, so a torn or damaged one needs no operator.
func TestOneMetaPageIsEnough(t *testing.T) {
	path := filepath.Join(servertest.StateDir(t), "dir")
	d, want := busy(t, path)
	confirmed := filesIn(t, path)
	must(t, d.database.put(&d.stored, d.stored.apply(keptRange(61, 61)), 0, 1)) // the power fails in this commit
	unconfirmed := filesIn(t, path)
	d.Close()
	for page := range 2 {
		at := page*pageSize + headerSize
		for _, c := range []struct {
			what  string
			files dirFiles
		}{{"damaged", confirmed}, {"torn", unconfirmed}} {
			all := maps.Clone(c.files)
			all[leasesFile] = bytes.Clone(all[leasesFile])
			if c.what == "damaged" {
				all[leasesFile][at+20] ^= 1
			} else {
				copy(all[leasesFile][at+metaSize/2:at+metaSize], confirmed[leasesFile][at+metaSize/2:])
				if bytes.Equal(all[leasesFile], unconfirmed[leasesFile]) {
					continue // the commit went to the other page
				}
			}
			if all.restore(t, path); !comesBack(t, c.what, path, want) {
				t.Errorf("page %d is %s: refused", page, c.what)
			}
		}
	}
}

// The disk has lost the write of the root page. The older one there leads to intact pages of older leases.
func TestRootPageOfAnOlderCommitIsRefused(t *testing.T) {
	path := filepath.Join(servertest.StateDir(t), "dir")
	d, want := busy(t, path)
	rootOf := func(file []byte) []byte { return file[int(native.Uint64(file[headerSize+16:]))*pageSize:][:pageSize] }
	older := rootOf(filesIn(t, path)[leasesFile])
	update(t, d, 0, kept(61))
	d.Close()
	all := filesIn(t, path)
	copy(rootOf(all[leasesFile])[8:], older[8:]) // behind the page's id
	if all.restore(t, path); comesBack(t, "an older root", path, append(want, kept(61))) {
		t.Error("it starts")
	}
}

// Release 0.3.0 has its last commit in one page only, which may have been confirmed.
func TestBadMetaPageOfRelease030IsRefused(t *testing.T) {
	path := filepath.Join(servertest.StateDir(t), "dir")
	d, want := busy(t, path)
	d.Close()
	likeRelease030(t, path)
	all := filesIn(t, path)
	for page := range 2 {
		all[leasesFile][page*pageSize+headerSize+20] ^= 1
		if all.restore(t, path); comesBack(t, "a meta page", path, want) {
			t.Errorf("page %d: it starts", page)
		}
		all[leasesFile][page*pageSize+headerSize+20] ^= 1
	}
}

// bbolt would follow such a reference until the memory runs out.
func TestCycleOfPagesIsRefused(t *testing.T) {
	path := filepath.Join(servertest.StateDir(t), "dir")
	d, want := busy(t, path)
	d.Close()
	all := filesIn(t, path)
	for page := range slices.Chunk(all[leasesFile], pageSize) {
		if native.Uint16(page[8:]) == branchPage {
			copy(page[headerSize+8:], page[:8])
		}
	}
	if all.restore(t, path); comesBack(t, "a cycle", path, want) {
		t.Error("it starts")
	}
}

// The next write repairs whatever another program has done. Damage that leaves no trace in the
// file's time is repaired or reported.
func TestDamageWhileRunning(t *testing.T) {
	need.Slow(t)
	path := filepath.Join(servertest.StateDir(t), "dir")
	d, _ := busy(t, path)
	good := filesIn(t, path)
	d.Close()
	for name, data := range good {
		for how, bad := range damages(data, 13) {
			for _, silent := range []bool{false, true} {
				if silent && strings.HasPrefix(how, "bit") {
					continue // bbolt would trust a page count or a key size
				}
				what := fmt.Sprintf("%s: %s, silent: %v", name, how, silent)
				d, want := busy(t, path)
				info, err := os.Stat(d.file(name))
				must(t, err)
				if modified := info.ModTime(); bad == nil {
					must(t, os.Remove(d.file(name)))
				} else {
					if !silent {
						modified = modified.Add(time.Second) // the kernel's clock for files may be coarse
					}
					must(t, os.WriteFile(d.file(name), bad, 0o600), os.Chtimes(d.file(name), modified, modified))
				}
				update(t, d, 0, Lease{Key: want[0].Key, Token: 1}, kept(61))
				if d.Close(); !comesBack(t, what, path, append(want[1:], kept(61))) && !silent {
					t.Fatalf("%s: not repaired", what)
				}
			}
		}
	}
}

func TestDatabaseComesBack(t *testing.T) {
	d, _ := busy(t, filepath.Join(servertest.StateDir(t), "dir"))
	defer d.Close()
	must(t, os.Remove(d.file(leasesFile)))
	for _, now := range []time.Duration{0, rebuildInterval - 1, rebuildInterval} {
		if update(t, d, now); (d.Fallback() == nil) != (now == rebuildInterval) || (sizeOf(d.file(leasesFile)) > 0) != (now == rebuildInterval) || d.Full() {
			t.Errorf("after %v: %v", now, d.Fallback())
		}
	}
}

// The persister logs a Fallback. Without one, nobody would learn of a disk that damages files.
func TestLossOfAnOldDatabaseIsReported(t *testing.T) {
	d, _ := busy(t, filepath.Join(servertest.StateDir(t), "dir"))
	defer d.Close()
	must(t, os.Remove(d.file(leasesFile)))
	if update(t, d, 2*rebuildInterval); !errors.Is(d.Fallback(), errModifiedExternally) {
		t.Errorf("the write that meets the loss: %v", d.Fallback())
	}
	if update(t, d, 2*rebuildInterval); d.Fallback() != nil {
		t.Errorf("the next write: %v", d.Fallback())
	}
}

// volume mounts an empty file system, and returns a directory on it and a function that fills all but some blocks.
func volume(t *testing.T, size string) (path string, fillTo func(free int)) {
	root := servertest.StateDir(t)
	must(t, unix.Mount("tmpfs", root, "tmpfs", 0, "size="+size))
	t.Cleanup(func() { unix.Unmount(root, unix.MNT_DETACH) })
	filler := filepath.Join(root, "filler")
	return filepath.Join(root, "dir"), func(free int) {
		fill(t, filler)
		must(t, os.Truncate(filler, max(0, sizeOf(filler)-int64(free*pageSize))))
	}
}

// From some step of a life on, another program takes all room that comes free, but for a few blocks.
// Only new leases are refused.
func TestDiskFillsAtEachWrite(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	path, fillTo := volume(t, "2M")
	copied := filepath.Join(servertest.StateDir(t), "copy")
	named := func(first, last int) []Lease { // such a line of the state is longer than its pair in the database
		all := keptRange(first, last)
		for i := range all {
			all[i].Client = replica.NewClient([16]byte{1}, strings.Repeat("n", 96))
		}
		return all
	}
	steps := []string{"add", "crash", "release", "add", "release", "stop", "release", "add", "crash", "stop"}
	for full := range steps {
		for _, free := range []int{0, 1, 2, 3, 5, 9, 17, 40, 70} {
			fillTo(1 << 20)
			must(t, os.RemoveAll(path))
			d, _, err := start(t, "fresh", path)
			must(t, err)
			held, next := named(1, 500), 501
			update(t, d, 0, held...)
			for i, step := range steps {
				what := fmt.Sprintf("%d blocks free from step %d on: step %d, %s", free, full, i, step)
				if i >= full {
					fillTo(free)
				}
				switch step {
				case "add":
					more := named(next, next+99)
					next += len(more)
					if err = d.Update(Plan{Tokens: 1 << 40}, 0, more); err == nil {
						held = append(held, more...)
					} else if errors.Is(err, unix.ENOSPC) && i >= full && d.Full() {
						err = d.Update(Plan{Tokens: 1 << 40}, 0, released(more))
					}
				case "release":
					err = d.Update(Plan{Tokens: 1 << 40}, 0, released(held[:3]))
					held = held[3:]
				case "stop":
					if err = d.Write(Plan{Tokens: 1 << 40}, d.stored.locks(0, nil)); i >= full {
						fillTo(free)
					}
					fallthrough
				case "crash":
					if d.Close(); err == nil {
						d, _, err = start(t, what, path)
					}
				}
				if err != nil {
					t.Fatalf("%s: %v", what, err)
				}
				filesIn(t, path).restore(t, copied)
				var got []Lease
				_, _, err = (&Dir{path: copied}).Read(func(l Lock) { got = append(got, Lease{bytes.Clone(l.Key), l.Token, time.Hour, l.Terms}) })
				if slices.SortFunc(got, func(a, b Lease) int { return int(a.Token) - int(b.Token) }); err != nil || !sameLeases(got, held) {
					t.Fatalf("%s: a crash would restore %d leases of %d, error %v", what, len(got), len(held), err)
				}
			}
			d.Close()
		}
	}
}

func released(leases []Lease) (changes []Lease) {
	for _, l := range leases {
		changes = append(changes, Lease{Key: l.Key, Token: l.Token})
	}
	return changes
}

// The leases themselves fill a small volume. Releases reach the disk even while refused leases wait for room.
func TestLeasesFillTheDisk(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	path, _ := volume(t, "1M")
	d, _, err := start(t, "fresh", path)
	must(t, err)
	count := 0
	for ; d.Update(Plan{Tokens: 1 << 40}, 0, keptRange(count+1, count+100)) == nil; count += 100 {
	}
	if count < 2900 || !d.Full() {
		t.Fatalf("%d leases fit; full: %v", count, d.Full())
	}
	refused := keptRange(count+1, count+9000)
	extended := keptRange(11, 20) // these leases were confirmed before, so they stay
	if err := d.Update(Plan{Tokens: 1 << 40}, 0, slices.Concat(released(keptRange(1, 10)), extended, refused)); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("an update with more leases than fit gave %v, want ENOSPC", err)
	}
	if _, locks, _, err := read(d); err != nil || len(locks) != count-10 {
		t.Errorf("a crash would restore %d leases, want %d; error %v", len(locks), count-10, err)
	}
	update(t, d, 0, released(keptRange(1, count+9000))...)
	if update(t, d, rebuildInterval, kept(1)); d.Full() || d.Fallback() != nil {
		t.Errorf("with room again: %v", d.Fallback())
	}
	d.Close()
}

// Without a reserve, as older releases leave a directory, a start needs room. Check knows how much.
func TestStartOnAFullDisk(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	path, fillTo := volume(t, "1M")
	d, want := busy(t, path)
	d.Close()
	old := filesIn(t, path)
	delete(old, reserveFile)
	delete(old, secondReserveFile)
	for _, all := range []dirFiles{{}, old} {
		started := 0
		for free := range 8 {
			fillTo(1 << 20)
			all.restore(t, path)
			fillTo(free)
			d, found, err := start(t, fmt.Sprint(free, " blocks free"), path)
			if err == nil {
				if d.Close(); len(all) > 0 && !sameLeases(found, want) {
					t.Errorf("%d leases of %d", len(found), len(want))
				}
				started++
			} else if !strings.Contains(err.Error(), "free up space") {
				t.Errorf("a start with %d blocks free gave %v, want success or the advice to free up space", free, err)
			}
		}
		if started == 0 || started == 8 {
			t.Errorf("%d of 8 starts succeed", started)
		}
	}
}
