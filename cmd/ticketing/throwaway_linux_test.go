package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
	"ticketing.example/server/node"
)

func TestThrowawayIgnoresTheEnvironmentAndEndsWithStdin(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cmd := exec.Command("sh", "-c", "ulimit -n 1024 && exec ticketing serve --throwaway --max-waiters=7")
	cmd.Dir = dir
	cmd.Env = servertest.Environ("LISTEN_ADDR=nonsense", "MAX_KEYS=", "MAX_HOLD=0s", "STATE_DIR=state", "AUTH_SECRET=hush", "CLUSTER_NODE_ID=n1",
		"TLS_CERT_FILE=missing", "TICKETING_UNKNOWN=1", "MAX_CONECTIONS=1", "HISTORY_LOG=-", "NOTIFY_SOCKET="+filepath.Join(dir, "none"), "WATCHDOG_USEC=x")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, _ := cmd.StdinPipe()
	pipe, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	stdout := bufio.NewReader(pipe)
	line, _ := stdout.ReadString('\n')
	var addrs node.Addresses
	if err := json.Unmarshal([]byte(line), &addrs); err != nil || !strings.HasPrefix(line, `{"addr":"127.0.0.1:`) {
		t.Fatalf("first line %q: %v, %v\n%s", line, err, cmd.Wait(), &stderr)
	}
	for _, addr := range []string{addrs.Client, addrs.HTTP, addrs.Admin, addrs.V3} {
		conn, err := net.Dial("tcp", addr)
		if err != nil || !strings.HasPrefix(addr, "127.0.0.1:") {
			t.Fatal(line, err)
		}
		defer conn.Close() // open connections do not delay the exit
	}
	io.WriteString(stdin, "input is ignored\n")
	servertest.Run(t, 0, "lock", "k", "--addr="+addrs.Client, "--keep=23h", "--", "true")
	if out := servertest.Run(t, 0, "status", "--admin-addr="+addrs.Admin); !strings.Contains(strings.Join(strings.Fields(out), " "), "waiters_per_key 0 7 ") {
		t.Errorf("--max-waiters is not applied:\n%s", out)
	}
	stdin.Close()
	rest, _ := io.ReadAll(stdout)
	if err := cmd.Wait(); err != nil || len(rest) > 0 || stderr.Len() > 0 {
		t.Errorf("%v, more output %q, stderr %q", err, rest, &stderr)
	}
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		t.Errorf("it stored %v", files)
	}
}

func TestThrowawayWithoutStdinSaysWhyItExits(t *testing.T) {
	t.Parallel()
	if out := servertest.Run(t, 0, "serve", "--throwaway"); !strings.Contains(out, `{"addr":`) || !strings.Contains(out, "start it with a pipe") {
		t.Error(out)
	}
}

func TestThrowawayRefusesFlagsOfARealServer(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--listen-addr=127.0.0.1:0", "--state-dir=x", "--cluster-node-id=n1", "--v3-slot=1", "--history-log=-", "--check"} {
		name, _, _ := strings.Cut(flag, "=")
		if out := servertest.Run(t, exitSetting, "serve", flag, "--throwaway"); !strings.Contains(out, name+" cannot be used with --throwaway") {
			t.Error(out)
		}
	}
}
