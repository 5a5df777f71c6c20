package rules

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// make without arguments prints the targets, as the first line of the Makefile promises.
func TestMakePrintsTheTargets(t *testing.T) {
	cmd := exec.Command("make", "-C", root, "--no-print-directory")
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MAKE") || strings.HasPrefix(v, "MFLAGS=") })
	out, err := cmd.CombinedOutput()
	for _, target := range []string{"run", "test", "check"} {
		if !strings.Contains(string(out), "\n  "+target+" ") || err != nil {
			t.Fatalf("%s is missing in %q, %v", target, out, err)
		}
	}
}
