// Package need is how a test depends on a tool or a privilege that the machine may lack.
// Without it the test is skipped, and `make test` lists it. With CI set it fails instead.
// The table in .ci/deps says how each tool is installed.
package need

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Require ends the test if err, the result of probing for a prerequisite, is not nil.
func Require(t testing.TB, err error) {
	t.Helper()
	if err == nil {
		return
	}
	if os.Getenv("CI") != "" {
		t.Fatalf("%v; CI skips nothing: run make deps, and test as root", err)
	}
	// The path is new in each run, so go test does not cache a package that has skipped.
	if path := os.Getenv("TEST_SKIPPED"); path != "" {
		list, openErr := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
		if openErr != nil {
			t.Fatal(openErr)
		}
		defer list.Close()
		fmt.Fprintf(list, "%s: %s\n", t.Name(), strings.Join(strings.Fields(err.Error()), " "))
	}
	t.Skip(err)
}

// Missing is Require for a prerequisite that is known to be absent.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	Require(t, fmt.Errorf(format, args...))
}

// Tool requires a command and returns its path.
func Tool(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, "%s is not installed", name)
	}
	return path
}
