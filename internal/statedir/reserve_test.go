package statedir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/seed"
	"ticketing.example/internal/test/servertest"
)

// largest returns a lease with the longest line.
func largest(token int) Lease {
	l, keys := kept(token), make([]string, codec.MaxSetKeys)
	for i := range keys {
		keys[i] = fmt.Sprintf("%0*d%c", codec.MaxKey-1, token, 'a'+i)
	}
	l.Key, l.Client = []byte(strings.Join(keys, " ")), replica.NewClient([16]byte{1}, strings.Repeat("n", codec.MaxName))
	return l
}

func TestPaddingChangesOnlyTheSize(t *testing.T) {
	p, set := Plan{Tokens: math.MaxInt64, Pause: math.MaxUint32 * time.Second}, largest(1)
	for count := range 3 {
		locks := slices.Repeat([]Lock{{Key: set.Key, Token: math.MaxInt64, Lease: math.MaxUint32, Terms: set.Terms}}, count)
		size, most := measure(p, slices.Values(locks))
		for _, padding := range []int64{-1, 0, 1, linePadding, linePadding + 1, most - 1, most, most + 1} {
			var state bytes.Buffer
			must(t, encode(&state, textVersion, p, slices.Values(locks), padding))
			if want := size + max(0, min(padding, most)); int64(state.Len()) != want {
				t.Errorf("%d locks, padding %d: %d bytes, want %d", count, padding, state.Len(), want)
			}
			var got []Lock
			plan, err := decode(&state, func(l Lock) { l.Key = bytes.Clone(l.Key); got = append(got, l) })
			if err != nil || plan != p || fmt.Sprint(got) != fmt.Sprint(locks) {
				t.Errorf("%d locks, padding %d: %v, %d locks, error %v", count, padding, plan, len(got), err)
			}
		}
	}
}

// takeFreeBlocks is the program that fills the volume of a directory. Unlike fill, it never gives a block back.
func takeFreeBlocks(path string) error {
	f, err := os.OpenFile(filepath.Join(path, "..", "filler"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err = io.Copy(f, zeros{}); !errors.Is(err, unix.ENOSPC) {
		return err
	}
	return nil
}

// Only new leases are ever refused, however the disk fills and empties.
func TestNoNeededBlockIsGivenUp(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	path, _ := volume(t, "4M")
	filler, plan := filepath.Join(path, "..", "filler"), Plan{Tokens: 1 << 40}
	for _, s := range seed.All(t, 30) {
		random := rand.New(rand.NewPCG(s, 0))
		must(t, os.RemoveAll(path), os.RemoveAll(filler))
		d, held, err := start(t, "fresh", path)
		must(t, err)
		next := 1
		for i := range 40 {
			step := []string{"add", "add", "release", "release", "minute", "room", "stop", "crash"}[random.IntN(8)]
			what := fmt.Sprintf("seed %d, step %d, %s", s, i, step)
			if i > 4 {
				must(t, takeFreeBlocks(path))
			}
			switch step {
			case "room":
				if i > 4 {
					must(t, os.Truncate(filler, max(0, sizeOf(filler)-random.Int64N(1<<random.IntN(23)))))
				}
				fallthrough
			case "add":
				more := keptRange(next, next+random.IntN(1<<random.IntN(12)))
				for j := 0; j < len(more); j += 1 + random.IntN(40) {
					more[j] = largest(next + j)
				}
				next += len(more)
				if err = d.Update(plan, 0, more); err == nil {
					held = append(held, more...)
				} else if IsDiskFull(err) && random.IntN(2) == 0 {
					err = d.Update(plan, 0, released(more))
				} else if IsDiskFull(err) {
					step, err = "crash", nil
				}
			case "release":
				left := []int{0, min(len(held), 3), len(held) / 2, max(0, len(held)-1)}[random.IntN(4)]
				err, held = d.Update(plan, 0, released(held[left:])), held[:left]
			case "minute":
				d.rebuildAt = 0
				err = d.Update(plan, 0, nil)
			case "stop":
				short := slices.Collect(many(500))
				if err = d.Write(plan, slices.Values(slices.AppendSeq(short, d.stored.locks(0, nil)))); err == nil {
					err = takeFreeBlocks(path)
				}
				if err == nil { // a start does not store the short ones
					err = d.Write(plan, d.stored.locks(0, nil))
				}
			}
			if err == nil && (step == "stop" || step == "crash") {
				d.Close()
				must(t, takeFreeBlocks(path))
				var found []Lease
				if d, found, err = start(t, what, path); err == nil && !sameLeases(found, held) {
					t.Fatalf("%s: %d leases come back, not the %d confirmed ones", what, len(found), len(held))
				}
			}
			if err != nil {
				t.Fatalf("%s: %v", what, err)
			}
		}
		d.Close()
	}
}

// manyNamed returns 2,000 leases whose database is too small to become a reserve.
func manyNamed() []Lease {
	all := keptRange(1, 2000)
	for i := range all {
		all[i].Client = largest(1).Client
	}
	return all
}

// releaseAll is a server that starts, and then releases all leases in one write, on a full disk or not.
func releaseAll(path string) error {
	d, err := Open(path)
	if err != nil {
		return err
	}
	if err := d.Update(Plan{Tokens: 1 << 40}, 0, manyNamed()); err != nil {
		return err
	}
	return d.Update(Plan{Tokens: 1 << 40}, 0, released(manyNamed()))
}

// A state without locks cannot fill a large reserve. Until it is on the disk, the next start needs that room.
func TestKillWhileAllLeasesAreReleased(t *testing.T) {
	need.Tool(t, "strace")
	if !servertest.Isolate(t) {
		return
	}
	self, _ := os.Executable()
	path, _ := volume(t, "4M")
	for _, full := range []bool{false, true} {
		for _, call := range []string{"fsync", "/^rename"} {
			for n, killed := 1, true; killed; n++ {
				what := fmt.Sprintf("full: %v, killed at %s %d", full, call, n)
				must(t, os.RemoveAll(path), os.RemoveAll(filepath.Join(path, "..", "filler")))
				d, err := Open(path)
				must(t, err)
				update(t, d, 0, manyNamed()...)
				if full {
					must(t, takeFreeBlocks(path))
					update(t, d, 0)
					must(t, takeFreeBlocks(path))
				}
				d.Close()
				cmd := exec.Command("strace", "-f", "-e", "trace="+call, "-e", fmt.Sprintf("inject=%s:error=EIO:signal=KILL:when=%d", call, n), self)
				cmd.Env = append(os.Environ(), releaseDir+"="+path)
				out, err := cmd.CombinedOutput()
				killed = bytes.Contains(out, []byte("killed by SIGKILL"))
				if !killed && err != nil {
					t.Fatalf("%s: the releasing process failed with %v, want it to succeed or be killed:\n%s", what, err, out)
				}
				if !killed && n == 1 {
					t.Fatalf("%s: the releasing process ran to its end, want it killed at the first such call:\n%s", what, out)
				}
				for range 2 {
					must(t, takeFreeBlocks(path))
					d, found, err := start(t, what, path)
					if err != nil || len(found) != 0 && (!killed || len(found) != 2000) {
						t.Fatalf("%s: %d leases, error %v", what, len(found), err)
					}
					d.Close()
				}
			}
		}
	}
}

// A little room must not tempt the server to write a new state: that would free the blocks of the padded one.
func TestPaddedStateIsKeptWhileItIsNeeded(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	path, _ := volume(t, "4M")
	d, err := Open(path)
	must(t, err)
	defer d.Close()
	update(t, d, 0, manyNamed()...)
	must(t, takeFreeBlocks(path))
	update(t, d, 0)
	must(t, takeFreeBlocks(path))
	filler := filepath.Join(path, "..", "filler")
	update(t, d, 0, released(manyNamed()[:1])...)
	padded, err := os.Open(d.file(stateFile))
	must(t, err)
	defer padded.Close()
	_, smaller := d.reserves()
	must(t, os.Truncate(smaller, blockSize), os.Truncate(filler, sizeOf(filler)-d.stored.size))
	update(t, d, 0, released(manyNamed()[1:2])...)
	var stat unix.Stat_t
	if must(t, unix.Fstat(int(padded.Fd()), &stat)); stat.Nlink == 0 {
		t.Error("the blocks of the padded state are given up")
	}
}

// A state that has too few lines to fill the larger reserve must fit into the smaller one.
func TestSmallerReserveTakesTheLongestLines(t *testing.T) {
	set := largest(1)
	line := len(appendLock(nil, &Lock{Key: set.Key, Token: math.MaxInt64, Lease: math.MaxUint32, Terms: set.Terms}, 0))
	if line*spareDivisor > line+linePadding {
		t.Errorf("a line of %d bytes fills only %d of the larger reserve", line, line+linePadding)
	}
}

func TestImportRemovesTheReserves(t *testing.T) {
	d, err := Open(t.TempDir())
	must(t, err)
	defer d.Close()
	update(t, d, 0, kept(1))
	must(t, d.Import(func() error { return nil }))
	if larger, _ := d.reserves(); sizeOf(larger) != 0 {
		t.Errorf("%s stays", larger)
	}
}
