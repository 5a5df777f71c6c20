package statedir

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

func open(t *testing.T, path string) *Dir {
	t.Helper()
	d, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

func write(t *testing.T, d *Dir, p Plan, locks ...Lock) {
	t.Helper()
	if err := d.Write(p, slices.Values(locks)); err != nil {
		t.Fatal(err)
	}
}

// read returns what the next start would read, by way of a copy of each lock.
func read(d *Dir) (p Plan, locks []Lock, found bool, err error) {
	p, found, err = d.Read(func(l Lock) {
		l.Key = bytes.Clone(l.Key)
		locks = append(locks, l)
	})
	return p, locks, found, err
}

// What is written is read, whatever the keys are.
func TestReadsWhatWasWritten(t *testing.T) {
	d := open(t, filepath.Join(t.TempDir(), "made", "by", "Open"))
	p, locks, found, err := read(d)
	if err != nil {
		t.Fatalf("reading an empty directory: %v", err)
	}
	if found {
		t.Fatal("Read found a state in an empty directory, want none")
	}
	if locks != nil {
		t.Fatalf("an empty directory has the locks %+v, want none", locks)
	}
	if p != (Plan{}) {
		t.Fatalf("an empty directory has the plan %+v, want the zero plan", p)
	}
	keys := rapid.StringOfN(rapid.Rune().Filter(func(r rune) bool { return r != ' ' && r != '\n' }), 1, 128, codec.MaxKey)
	rapid.Check(t, func(rt *rapid.T) {
		want := Plan{
			Tokens: rapid.Uint64Range(0, math.MaxInt64).Draw(rt, "tokens"),
			Pause:  time.Duration(rapid.Uint32().Draw(rt, "seconds")) * time.Second,
		}
		var wantLocks []Lock
		for range rapid.IntRange(0, 20).Draw(rt, "locks") {
			if want.Tokens > 0 {
				wantLocks = append(wantLocks, Lock{Key: []byte(keys.Draw(rt, "key")), Token: rapid.Uint64Range(1, want.Tokens).Draw(rt, "token"), Lease: rapid.Uint32Range(1, math.MaxUint32).Draw(rt, "lease")})
			}
		}
		write(t, d, want, wantLocks...)
		got, locks, found, err := read(d)
		if err != nil {
			rt.Fatalf("reading the written state: %v", err)
		}
		if !found {
			rt.Fatal("Read found no state, want the one that was written")
		}
		if got != want {
			rt.Fatalf("the plan that was read is %+v, want %+v", got, want)
		}
		if fmt.Sprint(locks) != fmt.Sprint(wantLocks) {
			rt.Fatalf("the locks that were read are %+v, want %+v", locks, wantLocks)
		}
	})
}

// A pause is never shortened by writing it.
func TestPauseIsRoundedUp(t *testing.T) {
	d := open(t, servertest.StateDir(t))
	for given, want := range map[time.Duration]time.Duration{
		0: 0, 1: time.Second, time.Second: time.Second, time.Second + 1: 2 * time.Second, 250 * time.Second: 250 * time.Second,
	} {
		write(t, d, Plan{Pause: given})
		if p, _, _, err := read(d); err != nil || p.Pause != want {
			t.Errorf("%v was read as %v, error %v", given, p.Pause, err)
		}
	}
}

// A stored file of either version gives its locks. The one that is written is what the package comment shows.
func TestFormat(t *testing.T) {
	wantPlan := Plan{Tokens: 100, Pause: 30 * time.Second}
	wantLocks := []Lock{{Key: []byte("invoice"), Token: 17, Lease: 60}, {Key: []byte("a\rb"), Token: 100, Lease: 250}}
	stored := func(name string) []byte {
		content, err := os.ReadFile("testdata/" + name)
		must(t, err)
		return content
	}
	for _, name := range []string{"version1", "version2"} {
		var locks []Lock
		plan, err := decode(bytes.NewReader(stored(name)), func(l Lock) {
			l.Key = bytes.Clone(l.Key)
			locks = append(locks, l)
		})
		must(t, err)
		if plan != wantPlan {
			t.Errorf("%s has the plan %+v, want %+v", name, plan, wantPlan)
		}
		if !reflect.DeepEqual(locks, wantLocks) {
			t.Errorf("%s has the locks %+v, want %+v", name, locks, wantLocks)
		}
	}
	d := open(t, t.TempDir())
	write(t, d, wantPlan, wantLocks...)
	written, err := os.ReadFile(d.file(stateFile))
	must(t, err)
	if want := stored("version2"); !bytes.Equal(written, want) {
		t.Errorf("the state is %q, want %q", written, want)
	}
}

// Any changed, lost or added byte is an error, and the error says what to do.
func TestDamage(t *testing.T) {
	d := open(t, servertest.StateDir(t))
	write(t, d, Plan{Tokens: 100, Pause: 30 * time.Second}, Lock{Key: []byte("invoice"), Token: 17, Lease: 60}, Lock{Key: []byte("report"), Token: 18, Lease: 5})
	good, err := os.ReadFile(d.file(stateFile))
	if err != nil {
		t.Fatal(err)
	}
	check := func(what string, content []byte) {
		t.Helper()
		if err := os.WriteFile(d.file(stateFile), content, 0o600); err != nil {
			t.Fatal(err)
		}
		_, _, _, err := read(d)
		if err == nil {
			t.Errorf("%s: Read accepts the damaged state file, want an error", what)
			return
		}
		for _, want := range []string{"remove " + d.file(stateFile), "250 s"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: Read's error is %q, want it to contain %q", what, err, want)
			}
		}
	}
	for i := range good {
		check(fmt.Sprintf("cut to %d bytes", i), good[:i])
		for bit := range 8 {
			bad := bytes.Clone(good)
			bad[i] ^= 1 << bit
			check(fmt.Sprintf("bit %d of byte %d", bit, i), bad)
		}
	}
	check("twice", append(bytes.Clone(good), good...))
	check("a long line", bytes.Repeat([]byte("x"), 3*bufferSize))
	if _, _, found, err := read(d); found || err == nil {
		t.Errorf("found %v, error %v", found, err)
	}
}

// A file with a right checksum and wrong content is refused too.
func TestContentOutOfRange(t *testing.T) {
	long := strings.Repeat("k", codec.MaxKey+1)
	for _, lines := range []string{
		"tokens 9223372036854775808\npause 1\n",
		"tokens -1\npause 1\n",
		"tokens 1\n",
		"pause 1\ntokens 1\n",
		"tokens 1\npause 4294967296\n",
		"tokens 9\npause 1\nlock 10 1 k\n",
		"tokens 9\npause 1\nlock 0 1 k\n",
		"tokens 9\npause 1\nlock 1 0 k\n",
		"tokens 9\npause 1\nlock 1 4294967296 k\n",
		"tokens 9\npause 1\nlock 1 1 \n",
		"tokens 9\npause 1\nlock 1 1\n",
		"tokens 9\npause 1\nlock 1 1 " + long + "\n",
		"tokens 9\npause 1\nkey 1 1 k\n",
	} {
		lines = headerPrefix + textVersion + "\n" + lines
		sum := newChecksum()
		sum.Write([]byte(lines))
		if _, err := decode(strings.NewReader(lines+checksumLine(sum)), func(Lock) {}); !errors.Is(err, errDamaged) {
			t.Errorf("decoding %q returned %v, want errDamaged", lines, err)
		}
	}
}

// Each thing that can be wrong with a directory has its own advice.
func TestErrorsSayWhatToDo(t *testing.T) {
	base := t.TempDir()
	used := filepath.Join(base, "used")
	open(t, used)
	member := filepath.Join(base, "member")
	if err := os.MkdirAll(filepath.Join(member, "wal"), 0o700); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(base, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		used:                      "another server uses it: stop that server, or use another directory",
		member:                    "set CLUSTER_NODE_ID",
		file:                      "use a directory",
		filepath.Join(file, "in"): "use a directory",
		"/proc/state":             "check the disk",
	} {
		if _, err := Open(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open(%q) returned %v, want an error that contains %q", path, err, want)
		}
		if path == "/proc/state" { // only root may write there, and Check tells that to others
			continue
		}
		seen := path != used // Check cannot detect that a directory is in use
		if err := Check(path); (err != nil) != seen || seen && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: Check: %v", path, err)
		}
	}
	for first, want := range map[string]string{
		"ticketing state 4\nwhatever": "has version \"4\", and this program reads versions 1 to 3: start the version that wrote it",
		"[Unit]\n":                    "is not one of this program",
	} {
		d := open(t, servertest.StateDir(t))
		if err := os.WriteFile(d.file(stateFile), []byte(first), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, _, _, err := read(d); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("reading the state file %q returned %v, want an error that contains %q", first, err, want)
		}
		if err := Check(d.path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Check with the state file %q returned %v, want an error that contains %q", first, err, want)
		}
	}
}

// A directory that was closed can be opened again.
func TestCloseGivesTheDirectoryBack(t *testing.T) {
	path := servertest.StateDir(t)
	for range 3 {
		d, err := Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// many returns n locks with keys of 24 bytes.
func many(n int) iter.Seq[Lock] {
	return func(yield func(Lock) bool) {
		key := make([]byte, 0, 24)
		for i := range n {
			key = fmt.Appendf(key[:0], "key-%020d", i)
			if !yield(Lock{Key: key, Token: uint64(i) + 1, Lease: 60}) {
				return
			}
		}
	}
}

func BenchmarkMillionLocks(b *testing.B) {
	d, err := Open(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	defer d.Close()
	const n = 1_000_000
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			if err := d.Write(Plan{Tokens: n}, many(n)); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			if _, _, err := d.Read(func(Lock) {}); err != nil {
				b.Fatal(err)
			}
		}
	})
}
