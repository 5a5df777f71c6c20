package recipes

import (
	"os"
	"os/exec"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The documented fences tell apart tokens that are the same double.
func TestFences(t *testing.T) {
	need.Tool(t, "redis-server")
	need.Tool(t, "node")
	page, err := os.ReadFile("../../../docs/guide/fencing.md")
	if err != nil {
		t.Fatal(err)
	}
	tokens := []string{"9", "10", "9", "1800000000000000002", "1800000000000000001", "1800000000000000002"}
	const want = "1\n1\n0\n1\n0\n1\n"
	output := func(name string, args ...string) string {
		out, _ := exec.Command(name, args...).CombinedOutput()
		return string(out)
	}

	script := blocks(string(page), "js")[0] + `const r = {}; for (const token of process.argv.slice(1)) console.log(write(r, token, "v") ? "1" : "0")`
	if got := output("node", append([]string{"-e", script}, tokens...)...); got != want {
		t.Errorf("JavaScript: %q, want %q", got, want)
	}

	// Two holders read, and then both write what they have computed. Only the newer one may.
	script = blocks(string(page), "js")[0] + `const r = {}; fence(r, "1"); fence(r, "2"); console.log(write(r, "1", 9), write(r, "2", 9))`
	if got := output("node", "-e", script); got != "false true\n" {
		t.Errorf("JavaScript, two sales: %q", got)
	}

	socket := t.TempDir() + "/redis"
	servertest.StartJob(t, exec.Command("redis-server", "--port", "0", "--unixsocket", socket, "--save", ""))
	servertest.Until(func() bool { return output("redis-cli", "-s", socket, "PING") == "PONG\n" })
	got := ""
	for _, token := range tokens {
		got += output("redis-cli", "-s", socket, "EVAL", blocks(string(page), "lua")[0], "1", "k", token, "v")
	}
	if got != want {
		t.Errorf("Lua: %q, want %q", got, want)
	}
	got = ""
	for _, args := range [][]string{{"1", "10"}, {"1"}, {"2"}, {"1", "9"}, {"2", "9"}, {"2"}} {
		got += output("redis-cli", append([]string{"-s", socket, "EVAL", blocks(string(page), "lua")[0], "1", "stock"}, args...)...)
	}
	if got != "1\n10\n10\n0\n1\n9\n" {
		t.Errorf("Lua, two sales: %q", got)
	}
}
