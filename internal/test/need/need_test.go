package need

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestMissingTool(t *testing.T) {
	if tool := os.Getenv("TEST_TOOL"); tool != "" {
		Tool(t, tool)
		return
	}
	for _, c := range []struct {
		tool, ci, listed string
		fails            bool
	}{
		{tool: "sh", ci: "true"},
		{tool: "no-such-tool", ci: "true", fails: true},
		{tool: "no-such-tool", listed: "TestMissingTool: no-such-tool is not installed\n"},
	} {
		list := filepath.Join(t.TempDir(), "skipped")
		cmd := exec.Command(os.Args[0], "-test.run=^TestMissingTool$")
		cmd.Env = append(os.Environ(), "TEST_TOOL="+c.tool, "CI="+c.ci, "TEST_SKIPPED="+list)
		out, err := cmd.CombinedOutput()
		if listed, _ := os.ReadFile(list); (err != nil) != c.fails || string(listed) != c.listed {
			t.Errorf("%+v: listed %q, %v\n%s", c, listed, err, out)
		}
	}
}
