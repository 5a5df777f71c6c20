// Package need is how a test leaves the quick level, which a plain go test runs: by being slow, or by
// depending on a tool or a privilege. Such a test runs only with TEST_ALL=1, as in make test-all.
// If the machine lacks what it needs, it is skipped; with TEST_STRICT=1 it fails instead.
// The table in .ci/deps says how each tool is installed.
package need

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// These begin the message of a skipped test, for the summary of a run.
const (
	Deferred = "only make test-all or TEST_ALL=1 runs this"
	Lacking  = "missing prerequisite: "
)

// All reports whether the tests beyond the quick level run too.
func All() bool { return os.Getenv("TEST_ALL") == "1" }

// Strict reports whether a missing prerequisite is a failure.
func Strict() bool { return os.Getenv("TEST_STRICT") == "1" }

// Slow skips the test at the quick level. Benchmarks run only on request, and are never skipped.
func Slow(t testing.TB) {
	t.Helper()
	if _, benchmark := t.(*testing.B); !benchmark && !All() {
		t.Skip(Deferred)
	}
}

// Require is Slow, and then ends the test if err, the result of probing for a prerequisite, is not nil.
// A probe that mounts, boots or filters something must itself come after Slow.
func Require(t testing.TB, err error) {
	t.Helper()
	Slow(t)
	if err == nil {
		return
	}
	if Strict() {
		t.Fatalf("%v; TEST_STRICT=1 skips nothing: run make deps, and test as root", err)
	}
	t.Skip(Lacking + strings.Join(strings.Fields(err.Error()), " "))
}

// Missing is Require for a prerequisite that is known to be absent.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	Require(t, fmt.Errorf(format, args...))
}

// Tool is Slow, requires a command, and returns its path.
func Tool(t testing.TB, name string) string {
	t.Helper()
	Slow(t)
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, "%s is not installed", name)
	}
	return path
}
