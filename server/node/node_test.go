package node

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/test/servertest"
)

func TestServeAndDrain(t *testing.T) {
	t.Parallel()
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		s := start(t, command(t, nil))
		if code, _ := s.Get("/readyz"); code != 200 {
			t.Errorf("/readyz: %d when it says that it listens", code)
		}
		if _, body := s.Get("/metrics"); !strings.Contains(body, "\nticketing_ready 1\n") {
			t.Error("/metrics does not say that it is ready")
		}
		c := s.dial()
		// The server has seen the connection when it counts it.
		s.AwaitMetric("ticketing_connections", 1)
		s.Signal(sig)
		if got := c.Line(); got != "Enot_active" {
			t.Errorf("%v: the client got %q", sig, got)
		}
		c.Close()
		s.Exits(0)
	}
}

func TestServeWithoutAdmin(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, nil, "--admin-addr="))
	s.dial().refused()
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
}

// Two signals that come at once are one order to end, and the drain is done: GNU timeout
// signals twice. The process is stopped while they are sent, so that it sees both.
func TestTwoSignalsAtOnce(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, nil))
	servertest.Pause(t, s.Pid())
	s.Signal(syscall.SIGTERM)
	s.Signal(syscall.SIGINT)
	s.Signal(syscall.SIGCONT)
	s.Exits(0)
}

// A later signal ends the process at once, here while its disk hangs: the state cannot
// be written to a pipe that no process reads.
func TestSecondSignalEndsAtOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := start(t, command(t, nil, "--state-dir="+dir))
	if err := syscall.Mkfifo(dir+"/state.new", 0o600); err != nil {
		t.Fatal(err)
	}
	s.Signal(syscall.SIGTERM)
	s.Logs(0, "draining")
	time.Sleep(repeatedSignalWindow)
	s.Signal(syscall.SIGTERM)
	s.Exits(1)
	s.Logs(0, "ticketing: second signal")
}

func TestJSONLog(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, []string{"LOG_FORMAT=json"}))
	s.Logs(0, `"msg":"listening","what":"client","addr":"`+s.Client+`"`)
	s.Logs(0, `"msg":"listening","what":"admin","addr":"`+s.Admin+`"`)
}

func TestLogLevel(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, nil, "--log-level=error"))
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
	if text := s.Log.String(); text != "" {
		t.Errorf("logged %q", text)
	}
}

// A second server must fail, not share the port and split the locks.
func TestPortInUse(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, nil))
	text := failsToStart(t, command(t, nil, "--listen-addr="+s.Client), 1)
	if want := fmt.Sprintf("LISTEN_ADDR (--listen-addr) is %q: address already in use", s.Client); !strings.Contains(text, want) {
		t.Errorf("%q does not say %q", text, want)
	}
	text = failsToStart(t, command(t, nil, "--admin-addr="+s.Admin), 1)
	if want := fmt.Sprintf("ADMIN_ADDR (--admin-addr) is %q: address already in use", s.Admin); !strings.Contains(text, want) {
		t.Errorf("%q does not say %q", text, want)
	}
	s.dial().refused()
}

func TestInsecureIsSaidAloud(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, []string{"ALLOW_INSECURE=true"}, "--listen-addr=0.0.0.0:0"))
	s.Logs(0, "level=WARN msg=\"ALLOW_INSECURE")
	quiet := start(t, command(t, []string{"ALLOW_INSECURE=true"}))
	quiet.Signal(syscall.SIGTERM)
	quiet.Exits(0)
	if text := quiet.Log.String(); strings.Contains(text, "ALLOW_INSECURE") {
		t.Errorf("a warning on loopback: %s", text)
	}
	withSecret := start(t, command(t, []string{"AUTH_SECRET=s3cret"}, "--listen-addr=0.0.0.0:0"))
	withSecret.Signal(syscall.SIGTERM)
	withSecret.Exits(0)
	if text := withSecret.Log.String(); strings.Contains(text, "ALLOW_INSECURE") || strings.Contains(text, "s3cret") {
		t.Errorf("with a secret: %s", text)
	}
}

// The process that reads the log may end without ending the server.
func TestBrokenLogPipe(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := command(t, nil)
	cmd.Stderr = writer
	s := start(t, cmd)
	writer.Close()
	reader.Close()
	s.Signal(syscall.SIGHUP) // the reload writes to the log
	s.dial().refused()
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
}

// authenticate answers the greeting with secret and reports whether it was
// accepted, by what a frame that is always refused gets.
func (c *conn) authenticate(secret string) bool {
	c.t.Helper()
	if err := auth.Login(c, []byte(secret)); err != nil {
		c.t.Fatal(err)
	}
	c.Write([]byte("?\n"))
	switch got := c.Line(); got {
	case "Ebad_op":
		return true
	case "Eauth_failed":
		return false
	default:
		c.t.Fatalf("got %q", got)
		return false
	}
}

func TestReload(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/secrets"
	writeFile(t, path, "old\n")
	s := start(t, command(t, nil, "--auth-secret-file="+path))
	expect := func(when, secret string, want bool) {
		t.Helper()
		if got := s.dial().authenticate(secret); got != want {
			t.Errorf("%s: %s accepted: %v", when, secret, got)
		}
	}
	// A connection that is open lives on while the file has its secret.
	living := s.dial()
	if err := auth.Login(living, []byte("old")); err != nil {
		t.Fatal(err)
	}
	expect("before", "old", true)
	expect("before", "new", false)

	writeFile(t, path, "old\n\nnew\n")
	s.Signal(syscall.SIGHUP)
	at := s.Logs(0, `msg="reload: secrets reloaded" secrets=2`)
	expect("rotation", "old", true)
	expect("rotation", "new", true)

	for _, bad := range []string{"", "\n\n", "#\n#new\n", "ne", strings.Repeat("x", credentials.MaxSecretFile+1)} {
		writeFile(t, path, bad)
		s.Signal(syscall.SIGHUP)
		at = s.Logs(at, `level=ERROR msg="reload failed: keeping the previous secrets"`)
		expect("after a bad file", "new", true)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	s.Signal(syscall.SIGHUP)
	at = s.Logs(at, `level=ERROR msg="reload failed: keeping the previous secrets"`)
	expect("after a lost file", "new", true)
	living.refused()

	writeFile(t, path, strings.Repeat("x", credentials.MaxSecretFile-1)+"\n")
	s.Signal(syscall.SIGHUP)
	at = s.Logs(at, `msg="reload: secrets reloaded" secrets=1`)
	writeFile(t, path, "new\n")
	s.Signal(syscall.SIGHUP)
	s.Logs(at, `msg="reload: secrets reloaded" secrets=1`)
	expect("after the rotation", "old", false)
	expect("after the rotation", "new", true)
	if _, err := living.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the connection with the removed secret reads %v, want EOF", err)
	}
}

func TestReloadWithoutAFile(t *testing.T) {
	t.Parallel()
	s := start(t, command(t, []string{"AUTH_SECRET=old"}))
	s.Signal(syscall.SIGHUP)
	s.Logs(0, "neither AUTH_SECRET_FILE")
	if !s.dial().authenticate("old") {
		t.Error("the secret is gone")
	}
}

// A pipe is refused at once: a start or a reload never waits for a writer.
func TestSecretFileIsAFile(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/pipe"
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	text := failsToStart(t, command(t, nil, "--auth-secret-file="+path), 2)
	if !strings.Contains(text, "not a regular file") {
		t.Error(text)
	}
}

// limited runs ticketing serve where no more than files may be open, half of
// them at first.
func limited(t *testing.T, files uint64, args ...string) *exec.Cmd {
	cmd := command(t, nil, args...)
	script := fmt.Sprintf(`ulimit -Sn %d && ulimit -Hn %d && exec "$0" "$@"`, files/2, files)
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", script, cmd.Path}, cmd.Args[1:]...)
	return cmd
}

func TestFileLimit(t *testing.T) {
	t.Parallel()
	need := FilesNeeded(100, 1, 0)
	args := []string{"--max-connections=100", "--loops=1"}
	text := failsToStart(t, limited(t, need-1, args...), 1)
	want := fmt.Sprintf(`MAX_CONNECTIONS (--max-connections) is "100": needs %d open files and RLIMIT_NOFILE allows %d`, need, need-1)
	if !strings.Contains(text, want) {
		t.Errorf("%q does not say %q", text, want)
	}
	s := start(t, limited(t, need, args...))
	limits, err := os.ReadFile(fmt.Sprintf("/proc/%d/limits", s.Pid()))
	if err != nil {
		t.Fatal(err)
	}
	if want := fmt.Sprintf("Max open files            %-20d %-20d", need, need); !strings.Contains(string(limits), want) {
		t.Errorf("the limit was not raised to %d:\n%s", need, limits)
	}
}

// With exactly the files that were asked for, every connection that may come
// is served.
func TestFileLimitHoldsEveryConnection(t *testing.T) {
	t.Parallel()
	const connections = 100
	s := start(t, limited(t, FilesNeeded(connections, 2, 0), fmt.Sprintf("--max-connections=%d", connections), "--loops=2"))
	var all []*conn
	for range connections {
		all = append(all, s.dial())
	}
	if _, err := s.dial().Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("connection %d: %v, want a close", connections+1, err)
	}
	for _, c := range all {
		c.refused()
	}
	if code, _ := s.Get("/healthz"); code != 200 {
		t.Errorf("/healthz: %d", code)
	}
}

// writeFile writes a file that only its owner may read.
func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
