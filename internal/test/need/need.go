// Package need is how a test leaves the quick level, which a plain go test runs: by being slow, or by
// depending on a tool or a privilege. Such a test runs with TEST_ALL=1, as in make test-all, or if -run selects it.
// If the machine lacks what it needs, it is skipped; with TEST_STRICT=1 it fails instead.
// The table in .ci/deps says how each tool is installed.
package need

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// These begin the message of a skipped test, for the summary of a run.
const (
	Deferred = "not at the quick level: use -run, TEST_ALL=1 or make test-all"
	Lacking  = "missing prerequisite: "
)

// RunVariable has a new value in each run of make test-all.
const RunVariable = "TEST_RUN"

// All reports whether the tests beyond the quick level run too.
func All() bool {
	for _, selecting := range []string{"test.run", "test.bench", "test.fuzz", "test.list"} {
		if flag.Lookup(selecting).Value.String() != "" {
			return true
		}
	}
	return os.Getenv("TEST_ALL") == "1"
}

// Slow skips the test at the quick level.
func Slow(t testing.TB) {
	t.Helper()
	if !All() {
		t.Skip(Deferred)
	}
}

// SlowPackage is for TestMain: it ends the process at the quick level. The go command does not cache that result.
func SlowPackage() {
	flag.Parse()
	if !All() {
		fmt.Println(Deferred)
		os.Exit(0)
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
	if os.Getenv("TEST_STRICT") == "1" {
		t.Fatalf("%v; TEST_STRICT=1 skips nothing: run make deps, and test as root", err)
	}
	_ = os.Getenv(RunVariable) // so the go command does not use this result again, when the tool may be there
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
