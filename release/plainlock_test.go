package release

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// ticketing lock as it is on macOS and Windows, built for this system: it passes
// the exit code on, ends the command with the lease, and releases the key.
func TestLockOfOtherSystems(t *testing.T) {
	program := filepath.Join(t.TempDir(), "ticketing")
	if out, err := exec.Command("go", "-C", "..", "build", "-tags=plainlock", "-o", program, "./cmd/ticketing").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	address := serveWithMaxHold(t, program, "0s") // so that leases expire
	limited := exec.Command(program, "lock", "k", "--addr="+address, "--max-runtime=1h", "--", "true")
	said, _ := limited.CombinedOutput()
	if limited.ProcessState.ExitCode() != 2 || !strings.Contains(string(said), "--max-runtime needs Linux") {
		t.Errorf("--max-runtime: %v\n%s", limited.ProcessState, said)
	}
	const killed = `the lease of "k" is expiring and CMD still runs: it is killed`
	for _, c := range []struct {
		command, grace string
		code           int
		says           string
	}{
		{"true", "1s", 0, ""},
		{`[ "$TICKETING_KEY" = k ] && [ "$TICKETING_TOKEN" -gt 0 ] && exit 3`, "1s", 3, ""},
		{"kill -TERM $$", "1s", 128 + 15, ""},
		{"exec sleep 60", "1s", 15, killed},
		{"trap '' TERM; while :; do :; done", "1s", 15, killed},
		{"exec sleep 60", "0s", 15, killed},
		{"kill -TERM $PPID; exec sleep 60", "1s", 128 + 15, ""}, // the signal is passed on
	} {
		cmd := exec.Command(program, "lock", "k", "--wait=0s", "--lease=2s", "--grace="+c.grace, "--", "sh", "-c", c.command)
		cmd.Env = append(os.Environ(), "TICKETING_ADDR="+address)
		said, _ := cmd.CombinedOutput()
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.Contains(string(said), c.says) || (c.says == "") != (len(said) == 0) {
			t.Errorf("%s: exit code %d, want %d\n%s", c.command, code, c.code, said)
		}
	}
	address = serveWithMaxHold(t, program, "24h")
	// The jobs share a key, so the last would find it locked if a stopped one had kept it.
	for _, c := range []struct {
		keep, signal string
		code         int
	}{{"0s", "TERM", 0}, {"250s", "TERM", 128 + 15}, {"250s", "HUP", 128 + 1}, {"250s", "USR1", 0}} {
		job := "trap 'exit 0' " + c.signal + "; kill -" + c.signal + " $PPID; while :; do sleep 0.1; done"
		cmd := exec.Command(program, "lock", "kept", "--addr="+address, "--wait=0s", "--keep="+c.keep, "--", "sh", "-c", job)
		said, _ := cmd.CombinedOutput()
		if code := cmd.ProcessState.ExitCode(); code != c.code {
			t.Errorf("SIG%s with --keep=%s: exit code %d, want %d\n%s", c.signal, c.keep, code, c.code, said)
		}
	}
}

// serveWithMaxHold runs a server until the test ends, and returns its address.
func serveWithMaxHold(t *testing.T, program, maxHold string) string {
	server := exec.Command(program, "serve", "--listen-addr=127.0.0.1:0", "--admin-addr=", "--state-dir=", "--max-hold="+maxHold)
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := server.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Process.Kill()
		server.Wait()
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("reading the server's first line failed after %q: %v", line, err)
	}
	address, ok := strings.CutPrefix(strings.TrimSpace(line), "client ")
	if !ok {
		t.Fatalf("the server's first line is %q, want %q and its address", line, "client ")
	}
	return address
}
