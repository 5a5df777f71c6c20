package recipes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// During a switch from Redis, a caller that takes both locks never works beside one that takes only the old lock.
func TestSwitchFromRedis(t *testing.T) {
	t.Parallel()
	need.Tool(t, "redis-server")
	dir := t.TempDir()
	linkPython(t, dir)
	harness, err := os.ReadFile("testdata/switch.py")
	if err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(dir, "redis")
	servertest.StartJob(t, exec.Command("redis-server", "--port", "0", "--unixsocket", socket, "--save", "")).
		AwaitStdout(0, "eady to accept connections")
	s := servertest.Start(t, "MAX_HOLD=24h")
	example := section(t, "migrating.md", "How to switch", "python")
	cmd := exec.Command(filepath.Join(dir, "env/bin/python"), "-Bc", string(harness), s.Client, socket, example)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+pythonClient)
	if stdout, _ := servertest.StartJob(t, cmd).Exits(0); strings.TrimSpace(stdout) != "worked alone" {
		t.Errorf("the caller with both locks: %q", stdout)
	}
}
