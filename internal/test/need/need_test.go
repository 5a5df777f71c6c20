package need

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestLevelsAndMissingTools(t *testing.T) {
	if tool := os.Getenv("TEST_TOOL"); tool != "" {
		Tool(t, tool)
		return
	}
	for _, c := range []struct{ tool, run, env, want string }{
		{"sh", "", "", Deferred},
		{"sh", "Levels", "", "--- PASS"},
		{"no-such-tool", "", "TEST_STRICT=1", Deferred},
		{"sh", "", "TEST_ALL=1 TEST_STRICT=1", "--- PASS"},
		{"no-such-tool", "", "TEST_ALL=1 TEST_STRICT=1", "--- FAIL"},
		{"no-such-tool", "", "TEST_ALL=1 CI=true", Lacking + "no-such-tool is not installed\n--- SKIP"},
	} {
		cmd := exec.Command(os.Args[0], "-test.v", "-test.run="+c.run)
		cmd.Env = append(strings.Fields(c.env), "TEST_TOOL="+c.tool, "PATH="+os.Getenv("PATH"))
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), c.want) {
			t.Errorf("a test that needs %s, with -run=%q and the environment %q: the output lacks %q:\n%s", c.tool, c.run, c.env, c.want, out)
		}
	}
}
