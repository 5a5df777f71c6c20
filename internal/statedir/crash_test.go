package statedir

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The tests below run this program again, as a server that writes its state.
const (
	writerDir = "STATEDIR_TEST_DIR"  // where; unset: this is no writer
	writerEnd = "STATEDIR_TEST_END"  // "kill": it kills itself while it writes the second state
	liveDir   = "STATEDIR_TEST_LIVE" // where it starts and stops instead
	heapDir   = "STATEDIR_TEST_HEAP" // where it measures its heap instead

	releaseDir = "STATEDIR_TEST_RELEASE" // where it releases all leases instead
)

func TestMain(m *testing.M) {
	if path := os.Getenv(writerDir); path != "" {
		writeForEver(path)
	}
	if path := os.Getenv(liveDir); path != "" {
		runtime.LockOSThread() // strace counts system calls by thread
		if err := live(path); err != nil {
			panic(err)
		}
		return
	}
	if path := os.Getenv(releaseDir); path != "" {
		runtime.LockOSThread()
		if err := releaseAll(path); err != nil {
			panic(err)
		}
		return
	}
	if path := os.Getenv(heapDir); path != "" {
		fmt.Println(heapPerLease(path))
		return
	}
	os.Exit(m.Run())
}

// crashLocks makes the states large enough to be killed within.
const crashLocks = 100_000

// writeForEver writes state after state, and prints the number of each that is done.
// State n has n in all its locks.
func writeForEver(path string) {
	d, err := Open(path)
	for n := 1; err == nil; n++ {
		p := Plan{Tokens: crashLocks + uint64(n), Pause: time.Duration(n) * time.Second}
		err = d.Write(p, numbered(n, func(i int) {
			if n == 2 && i == crashLocks-1 && os.Getenv(writerEnd) == "kill" {
				if half, err := os.Stat(d.file(newFile)); err == nil && half.Size() > 0 {
					unix.Kill(os.Getpid(), unix.SIGKILL)
				}
			}
		}))
		if err == nil {
			fmt.Println(n)
		}
	}
	fmt.Println(err)
	os.Exit(1)
}

func numbered(n int, before func(i int)) iter.Seq[Lock] {
	return func(yield func(Lock) bool) {
		for i := range crashLocks {
			before(i)
			if !yield(Lock{Key: strconv.AppendInt(nil, int64(n), 10), Token: uint64(i) + 1, Lease: 1}) {
				return
			}
		}
	}
}

// startWriter starts a writer and returns what it prints.
func startWriter(t *testing.T, path string, env ...string) (*exec.Cmd, *bufio.Scanner) {
	t.Helper()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(append(os.Environ(), writerDir+"="+path), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	return cmd, bufio.NewScanner(out)
}

// whole returns the number of the state in d, which must be whole.
func whole(t *testing.T, d *Dir) int {
	t.Helper()
	p, locks, found, err := read(d)
	if err != nil {
		t.Fatal(err)
	}
	n := int(p.Pause / time.Second)
	if !found {
		return 0
	}
	if len(locks) != crashLocks || p.Tokens != crashLocks+uint64(n) {
		t.Fatalf("state %d has %d locks and tokens up to %d", n, len(locks), p.Tokens)
	}
	for _, l := range locks {
		if string(l.Key) != strconv.Itoa(n) {
			t.Fatalf("state %d has a lock of state %s", n, l.Key)
		}
	}
	return n
}

// A server that is killed leaves the last state that it has written, or the one that
// it was writing, and a directory that the next server can use.
func TestKilledWhileWriting(t *testing.T) {
	need.Slow(t)
	path := servertest.StateDir(t)
	for round := range 30 {
		cmd, out := startWriter(t, path)
		if !out.Scan() {
			t.Fatal("the writer has written nothing")
		}
		time.Sleep(time.Duration(round) * time.Millisecond)
		cmd.Process.Kill()
		written, _ := strconv.Atoi(out.Text())
		for out.Scan() {
			written, _ = strconv.Atoi(out.Text())
		}
		cmd.Wait()
		d := open(t, path)
		if n := whole(t, d); n != written && n != written+1 {
			t.Fatalf("%d states were written, and number %d is there", written, n)
		}
		d.Close()
	}
}

// A state that is half written is not the state.
func TestKilledInTheMiddle(t *testing.T) {
	path := servertest.StateDir(t)
	cmd, out := startWriter(t, path, writerEnd+"=kill")
	for out.Scan() {
	}
	if err := cmd.Wait(); err == nil || err.Error() != "signal: killed" {
		t.Fatalf("the writer ended with %v", err)
	}
	d := open(t, path)
	if half, err := os.Stat(d.file(newFile)); err != nil || half.Size() == 0 {
		t.Fatalf("the writer was not killed while it wrote: %v", err)
	}
	if n := whole(t, d); n != 1 {
		t.Errorf("state %d is there", n)
	}
	write(t, d, Plan{})
	if _, err := os.Stat(d.file(newFile)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the half state is still there after the next one: %v", err)
	}
}

// On a full disk the former state stays, and the error says what to do. With room the
// same directory goes on.
func TestFullDisk(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	path := servertest.StateDir(t)
	if err := unix.Mount("tmpfs", path, "tmpfs", 0, "size=1M"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(path, unix.MNT_DETACH) })
	d := open(t, path)
	write(t, d, Plan{Tokens: 7})
	err := d.Write(Plan{Tokens: 200_000}, many(100_000))
	if !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), "free up space") {
		t.Errorf("a large state on a full disk: %v", err)
	}
	if p, _, _, err := read(d); err != nil || p.Tokens != 7 {
		t.Errorf("the former state: %+v, error %v", p, err)
	}
	write(t, d, Plan{Tokens: 8})
	if p, _, _, err := read(d); err != nil || p.Tokens != 8 {
		t.Errorf("with room: %+v, error %v", p, err)
	}
	update(t, d, 0)
	fill(t, path+"/filler")
	var leases []Lease
	for token := range 1000 {
		leases = append(leases, kept(1+token))
	}
	if err := d.Update(Plan{Tokens: 1000}, 0, leases); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("leases on a full disk: %v", err)
	}
	os.Remove(path + "/filler")
	update(t, d, 0)
	d.Close()
	if _, locks, _, err := read(d); err != nil || len(locks) != len(leases) {
		t.Errorf("with room: %d leases, error %v", len(locks), err)
	}
	if err := unix.Mount("", path, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(path); err == nil || !strings.Contains(err.Error(), "mount its file system for writing") {
		t.Errorf("a file system that is read-only: %v", err)
	}
}

// fill takes all room of a file system.
func fill(t *testing.T, filler string) {
	t.Helper()
	f, err := os.Create(filler)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err = io.Copy(f, zeros{}); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("filling the file system gave %v, want ENOSPC", err)
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

// What Write has written outlives the loss of power at that moment.
func TestPowerCut(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	path, image := t.TempDir(), filepath.Join(t.TempDir(), "image")
	for _, step := range [][]string{
		{"truncate", "--size", "16M", image},
		{"mkfs.ext4", "-q", "-F", image},
	} {
		if out, err := exec.Command(step[0], step[1:]...).CombinedOutput(); err != nil {
			need.Missing(t, "%v: %v: %s", step, err, out)
		}
	}
	mount := func() {
		t.Helper()
		if out, err := exec.Command("mount", "-o", "loop", image, path).CombinedOutput(); err != nil {
			need.Missing(t, "a file cannot be mounted here: %v: %s", err, out)
		}
	}
	mount()
	t.Cleanup(func() { unix.Unmount(path, unix.MNT_DETACH) })
	for n := uint64(1); n <= 5; n++ {
		d := open(t, path)
		if n%3 == 1 {
			write(t, d, Plan{Tokens: 10 * n}, Lock{Key: []byte("k"), Token: n, Lease: 1})
		} else if err := d.Update(Plan{Tokens: 10 * n}, 0, []Lease{kept(int(n))}); err != nil {
			t.Fatal(err)
		}
		cutPower(t, d)
		d.Close()
		if err := unix.Unmount(path, 0); err != nil {
			t.Fatal(err)
		}
		mount()
		d = open(t, path)
		p, locks, _, err := read(d)
		if err != nil {
			t.Fatalf("reading after write %d and a power cut: %v", n, err)
		}
		if p.Tokens != 10*n {
			t.Fatalf("after write %d and a power cut, the plan's Tokens is %d, want %d", n, p.Tokens, 10*n)
		}
		if len(locks) != 1 {
			t.Fatalf("after write %d and a power cut, the locks are %+v, want exactly one", n, locks)
		}
		if locks[0].Token != n {
			t.Fatalf("after write %d and a power cut, the lock's token is %d, want %d", n, locks[0].Token, n)
		}
		d.Close()
	}

	// Only later updates commit to the database. Each meta page on the disk has them.
	defer func(usual time.Duration) { secondMetaSyncTimeout = usual }(secondMetaSyncTimeout)
	secondMetaSyncTimeout = time.Hour
	d, want := busy(t, filepath.Join(path, "dir"))
	cutPower(t, d)
	d.Close()
	must(t, unix.Unmount(path, 0))
	mount()
	all := filesIn(t, d.path)
	for page := range 2 {
		all[leasesFile][page*pageSize+headerSize] ^= 1
		if all.restore(t, d.path); !comesBack(t, "after a power cut", d.path, want) {
			t.Errorf("meta page %d is damaged: refused", page)
		}
		all[leasesFile][page*pageSize+headerSize] ^= 1
	}
}

// cutPower makes the file system forget what is not on its disk.
func cutPower(t *testing.T, d *Dir) {
	t.Helper()
	const (
		shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
		noLogFlush = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
	)
	if err := unix.IoctlSetPointerInt(int(d.dir.Fd()), shutdown, noLogFlush); err != nil {
		t.Fatal(err)
	}
}
