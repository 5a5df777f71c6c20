// Package need marks tests that a plain go test (the "quick level") skips, because they are slow or need
// a tool or a privilege. Such a test runs with TEST_ALL=1, as in make test-all, or if -run selects it.
// If the machine lacks a prerequisite, the test is skipped; with TEST_STRICT=1 it fails instead.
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

// Prefixes of skip messages, which the summary of a test run looks for.
const (
	Deferred = "not at the quick level: use -run, TEST_ALL=1 or make test-all"
	Lacking  = "missing prerequisite: "
)

// RunVariable is an environment variable that has a new value in each run of make test-all.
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

// SlowPackage is for TestMain: it exits the process at the quick level. The go command does not cache that result.
func SlowPackage() {
	flag.Parse()
	if !All() {
		fmt.Println(Deferred)
		os.Exit(0)
	}
}

// Require calls Slow, and then skips or fails the test if err, the result of probing for a prerequisite, is
// not nil. Call Slow before a probe that has side effects, such as a mount.
func Require(t testing.TB, err error) {
	t.Helper()
	Slow(t)
	if err == nil {
		return
	}
	if os.Getenv("TEST_STRICT") == "1" {
		t.Fatalf("%v; TEST_STRICT=1 skips nothing: run make deps, and test as root", err)
	}
	_ = os.Getenv(RunVariable) // keeps the go command from caching this skip, as the tool may be installed later
	t.Skip(Lacking + strings.Join(strings.Fields(err.Error()), " "))
}

// Missing is Require for a prerequisite that is known to be absent.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	Require(t, fmt.Errorf(format, args...))
}

// Tool calls Slow, requires that a command is installed, and returns its path.
func Tool(t testing.TB, name string) string {
	t.Helper()
	Slow(t)
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, "%s is not installed", name)
	}
	return path
}
