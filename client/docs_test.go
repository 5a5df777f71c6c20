package client_test

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/need"
)

// TestClient_DocumentedProgramRuns builds the first program of docs/guide/go.md
// as it stands there, in a module outside this repository, and runs it against a
// server. There is no other module to be had: the client depends on none.
func TestClient_DocumentedProgramRuns(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	doc, err := os.ReadFile(filepath.Join("..", "docs", "guide", "go.md"))
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```go\n(package main\n.*?)```").FindSubmatch(doc)
	if block == nil {
		t.Fatal("docs/guide/go.md has no program")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := scripted.New()
	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }()
	defer func() {
		l.Close()
		<-served
		srv.Close()
	}()
	const documented = "127.0.0.1:5225"
	if !strings.Contains(string(block[1]), documented) {
		t.Fatalf("the program does not connect to %s", documented)
	}
	program := strings.Replace(string(block[1]), documented, l.Addr().String(), 1)
	clone, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	steps := strings.Replace(string(regexp.MustCompile("(?s)```sh\n(.*?)```").FindSubmatch(doc)[1]), "../ticketing", `"$CLONE"`, 1)
	for name, install := range map[string]string{
		// The second run is an update. vet finds what the copy's version of Go lacks.
		"a copy": steps + "echo broken >ticketing-client/client/removed.go\n" + steps +
			`go -C ticketing-client vet -stdversion ./...; [ "$(go list -m all | wc -l)" = 2 ]; go list ticketing.example/client/scripted`,
		"the clone": `go mod init program.example; go mod edit -require=ticketing.example@v0.0.0 -replace=ticketing.example="$CLONE"`,
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("sh", "-ec", install+"\ngo run .")
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOPROXY=off", "CLONE="+clone, "GOMODCACHE="+t.TempDir())
		out, err := cmd.CombinedOutput()
		if err != nil || !regexp.MustCompile(`(?m)^working under token [12]\n\z`).Match(out) {
			t.Fatalf("from %s: %v\n%s", name, err, out)
		}
		if srv.Held("nightly-report") != 0 {
			t.Fatal("it has not released the key")
		}
	}
}
