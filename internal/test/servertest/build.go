package servertest

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/invariants"
)

// Environment variables that configure all tests that run the program.
const (
	binaryVariable = "TEST_BINARY" // path of a program to test instead of building one
	raceVariable   = "TEST_RACE"   // if not empty, build with the race detector
	tagsVariable   = "TEST_TAGS"   // build tags
)

// Program returns the path of the ticketing program, which it builds on first use.
func Program(t testing.TB) string {
	t.Helper()
	trackSources()
	path, err := Build()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Build builds the program, once per process, and returns its path. All tests and
// tools share one file in bin/test.
var Build = sync.OnceValues(func() (path string, err error) {
	if path = os.Getenv(binaryVariable); path != "" {
		return filepath.Abs(path)
	}
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	name, args := "ticketing", []string{"build", "-buildvcs=false"}
	if os.Getenv(raceVariable) != "" {
		name, args = name+"-race", append(args, "-race")
	}
	tags := os.Getenv(tagsVariable)
	if tags == "" && invariants.Debug {
		tags = "debug"
	}
	if tags != "" {
		name, args = name+"-"+tags, append(args, "-tags="+tags)
	}
	dir := filepath.Join(root, "bin", "test")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("building the server: %w", err)
	}
	unlock, err := lock(filepath.Join(dir, "lock"))
	if err != nil {
		return "", fmt.Errorf("building the server: %w", err)
	}
	defer unlock()
	path = filepath.Join(dir, name)
	cmd := exec.Command("go", append(args, "-o", path, "./cmd/ticketing")...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // static, as it is shipped
	if os.Getenv(raceVariable) != "" {
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building the server: %w\n%s", err, out)
	}
	return path, os.Chmod(path, 0o755) // some tests run the program as another user, whatever the umask
})

// moduleRoot returns the directory of the server's module, also when the caller
// is in a module of its own.
func moduleRoot() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "ticketing.example").Output()
	if err != nil {
		return "", fmt.Errorf("looking for the module: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}

// lock takes a file lock, so that only one process builds at a time. It bypasses package os,
// because the go command would treat the file as a test input and invalidate its cache.
func lock(path string) (unlock func(), err error) {
	fd, err := unix.Open(path, unix.O_CREAT|unix.O_RDWR|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	for {
		if err = unix.Flock(fd, unix.LOCK_EX); err != unix.EINTR {
			break
		}
	}
	if err != nil {
		unix.Close(fd)
		return nil, &os.PathError{Op: "flock", Path: path, Err: err}
	}
	return func() { unix.Close(fd) }, nil
}

// trackSources makes the go command's test cache depend on the program's source. A test does
// not import that source, so a cached result could hide a change. The go command records the
// files that a running test stats. The paths are relative, because absolute ones would make
// another clone's cached result depend on this clone's files.
var trackSources = sync.OnceFunc(func() {
	here, err := os.Getwd()
	if err != nil {
		return
	}
	root, err := moduleRoot()
	if err != nil {
		return // the build will say what is wrong
	}
	if root, err = filepath.Rel(here, root); err != nil {
		return
	}
	_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return nil
		case d.IsDir() && path != root && (d.Name()[0] == '.' || d.Name() == "bin"):
			return fs.SkipDir
		case filepath.Ext(path) == ".go" && !strings.HasSuffix(path, "_test.go") || d.Name() == "go.mod":
			_, _ = os.Stat(path)
		}
		return nil
	})
})
