package gateway

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// example writes a code block of the guide to a file, with other addresses.
func example(t *testing.T, language string, addresses ...string) (path string) {
	page, err := os.ReadFile("../../docs/guide/http.md")
	_, block, found := strings.Cut(string(page), "```"+language+"\n")
	block, _, _ = strings.Cut(block, "```")
	if block = strings.NewReplacer(addresses...).Replace(block); !found || !strings.Contains(block, addresses[1]) || strings.Contains(block, " 10.") {
		t.Fatalf("no %s example with the expected addresses: %v", language, err)
	}
	return writeFile(t, filepath.Join(t.TempDir(), "Lock."+language), block)
}

func TestGuideExamples(t *testing.T) {
	for language, tools := range map[string][]string{"sh": {"curl", "jq"}} {
		t.Run(language, func(t *testing.T) {
			for _, tool := range tools {
				need.Tool(t, tool)
			}
			_, c := start(t)
			cmd := exec.Command(language, example(t, language, "http://127.0.0.1:5270", c.url))
			cmd.Env = servertest.Environ()
			if out, err := cmd.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "locked, token 1") || strings.Contains(string(out), "curl:") {
				t.Fatalf("%v\n%s", err, out)
			}
			c.want("ok", "acquire", `{"key":"deploy"}`)
		})
	}
}
