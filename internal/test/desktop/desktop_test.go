//go:build !linux || portable

package desktop

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"ticketing.example/client"
)

var program = os.Getenv("TEST_BINARY")

func TestMain(m *testing.M) {
	if program == "" {
		dir, err := os.MkdirTemp("", "desktop")
		if err != nil {
			panic(err)
		}
		defer os.RemoveAll(dir)
		program = filepath.Join(dir, "ticketing.exe")
		if out, err := exec.Command("go", "build", "-tags=portable", "-o", program, "ticketing.example/cmd/ticketing").CombinedOutput(); err != nil {
			panic(fmt.Sprintf("%v: %s", err, out))
		}
	}
	m.Run()
}

type addresses struct {
	Client string `json:"addr"`
	HTTP   string `json:"http_addr"`
	Admin  string `json:"admin_addr"`
}

// throwaway is the fixture of the clients' pages. At the end of the test, the server must exit when its input closes.
func throwaway(t *testing.T, flags ...string) (addrs addresses) {
	server := exec.Command(program, append([]string{"serve", "--throwaway"}, flags...)...)
	server.Stderr = os.Stderr
	stdin, _ := server.StdinPipe()
	stdout, _ := server.StdoutPipe()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stdin.Close()
		if err := server.Wait(); err != nil {
			t.Errorf("after its input has closed: %v", err)
		}
	})
	if err := json.NewDecoder(stdout).Decode(&addrs); err != nil {
		t.Fatal(err)
	}
	return addrs
}

func run(t *testing.T, code int, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code {
		t.Fatalf("%v: %v, want exit code %d: %s", args, err, code, out)
	}
	return string(out)
}

func fetch(t *testing.T, method, url, body string) string {
	t.Helper()
	req, _ := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: status is %d, want 200; body: %s", method, url, resp.StatusCode, text)
	}
	return string(text)
}

func TestFirstLock(t *testing.T) {
	addrs := throwaway(t)
	if out := run(t, 0, "lock", "hello", "--addr="+addrs.Client, "--", program, "keys", "--admin-addr="+addrs.Admin); !strings.Contains(out, "hello") {
		t.Errorf("the key is not listed while its command runs: %s", out)
	}
	fetch(t, "POST", "http://"+addrs.HTTP+"/v1/acquire", `{"key": "hello"}`)
	run(t, 10, "acquire", "hello", "--wait=1s", "--addr="+addrs.Client)
	for path, want := range map[string]string{"/": "<title>", "/metrics": "ticketing_", "/status": "connections"} {
		if !strings.Contains(fetch(t, "GET", "http://"+addrs.Admin+path, ""), want) {
			t.Errorf("%s lacks %q", path, want)
		}
	}
}

func TestUsersOverTLS(t *testing.T) {
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	run(t, 0, "certs", "--dir="+dir, "--server=n1=127.0.0.1")
	for name, text := range map[string]string{"a.secret": "a secret of the team\r\n", "access.toml": "[users.a]\r\nsecret_file = 'a.secret'\r\nprefixes = ['a/']\r\n"} {
		if err := os.WriteFile(file(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	addrs := throwaway(t, "--access-file="+file("access.toml"), "--tls-cert-file="+file("n1-server.crt"), "--tls-key-file="+file("n1-server.key"))
	ca, _ := os.ReadFile(file("clients-ca.crt"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	locks, err := client.New(client.Config{Addrs: []string{addrs.Client}, SecretFile: file("a.secret"), TLS: &tls.Config{RootCAs: roots}})
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()
	for key, want := range map[string]error{"a/k": nil, "b/k": client.ErrDenied} {
		if err := locks.Hold(t.Context(), key, func(context.Context, *client.Ticket) error { return nil }); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", key, err, want)
		}
	}
}

func TestProductionIsRefused(t *testing.T) {
	run(t, 0, "serve", "--check", "--state-dir=", "--listen-addr=localhost:5225", "--http-addr=[::1]:5270", "--admin-addr=")
	for _, flags := range [][]string{
		{"--state-dir=" + t.TempDir()}, {"--cluster-node-id=n1"}, {"--cluster-peers=n1=127.0.0.1:5290"},
		{"--listen-addr=:5225"}, {"--listen-addr=0.0.0.0:5225", "--allow-insecure"}, {"--listen-addr=0.0.0.0:5225", "--auth-secret=a long secret"},
		{"--admin-addr=[::]:5280"}, {"--http-addr=:5270"}, {"--v3-addr=:5226"},
	} {
		out := run(t, 2, append([]string{"serve", "--check"}, flags...)...)
		if want := "for development only"; !strings.Contains(out, want) {
			t.Errorf("serve --check %v: the error is %q, want it to contain %q", flags, out, want)
		}
	}
}

func TestCommandsOfANodeNeedLinux(t *testing.T) {
	if runtime.GOOS == "linux" {
		t.Skip("the build tag portable keeps these commands")
	}
	for _, args := range [][]string{{"install", "--dir=n1"}, {"import"}, {"recover", "--help"}} {
		out := run(t, 2, append([]string{"cluster"}, args...)...)
		if want := "cluster " + args[0] + " needs Linux"; !strings.Contains(out, want) {
			t.Errorf("cluster %v: the error is %q, want it to contain %q", args, out, want)
		}
	}
}
