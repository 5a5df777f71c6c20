// Package compat compares the project's public interfaces with those of the last release, which testdata
// lists, one fact per line. Removals and incompatible changes fail; additions pass. `make baseline` records today's
// surface: its additions at a release, or a deliberate removal.
package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const ifDeliberate = "If that is deliberate, run make baseline, and put the upgrade step into CHANGELOG.md."

func recording() bool { return os.Getenv("TEST_BASELINE") != "" }

// Check fails the test for each line of the named baseline that is missing from facts, which describe
// the current surface. The calling test's package must be two directories below the module root.
func Check(t *testing.T, name string, facts []string) {
	t.Helper()
	path := filepath.Join("../../internal/test/compat/testdata", name+".txt")
	if recording() {
		sorted := slices.Compact(slices.Sorted(slices.Values(facts)))
		if err := os.WriteFile(path, []byte(strings.Join(sorted, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	released, err := os.ReadFile(path)
	if len(released) == 0 {
		t.Fatalf("%s is empty or unreadable: %v", path, err)
	}
	for line := range strings.Lines(string(released)) {
		if fact := strings.TrimSuffix(line, "\n"); !slices.Contains(facts, fact) {
			t.Errorf("released, but now removed or changed: %s\n%s", fact, ifDeliberate)
		}
	}
}
