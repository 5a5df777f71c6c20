package servertest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/need"
)

// maxOpenFiles is how many open files the largest server of a test needs. Where fewer are
// permitted, the test is skipped.
const maxOpenFiles = 16384

// Server is a test's server process. Its methods fail the test on error.
type Server struct {
	*Process
	t testing.TB
}

// Start builds the program if necessary and runs a server with these settings.
// The server is killed when the test is over.
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	return StartCommand(t, Command(Program(t), settings...))
}

// StartCommand is like [Start], for any command that runs a server.
func StartCommand(t testing.TB, cmd *exec.Cmd) *Server {
	t.Helper()
	p, err := Launch(cmd)
	var files unix.Rlimit
	switch {
	case err == nil:
	case strings.Contains(err.Error(), "RLIMIT_NOFILE allows") && unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil && files.Max < maxOpenFiles:
		need.Require(t, err)
	default:
		t.Fatal(err)
	}
	s := &Server{p, t}
	t.Cleanup(func() {
		s.Kill()
		removeHoldPage(cmd)
		s.checkLog()
	})
	return s
}

// CrashHost kills a single node as a crash of its host would: its page of holds is lost, so the next start pauses.
func (s *Server) CrashHost() {
	s.Kill()
	removeHoldPage(s.Cmd)
}

// removeHoldPage removes the file that a killed single node leaves in memory for its next start.
func removeHoldPage(cmd *exec.Cmd) {
	for _, variable := range cmd.Env {
		dir, isState := strings.CutPrefix(variable, "STATE_DIR=")
		if !isState || dir == "" {
			continue
		}
		if id, _ := os.ReadFile(filepath.Join(dir, "run")); len(id) > 0 {
			pages, _ := filepath.Glob(tmpfsPath + "/ticketing-" + string(id) + "-*")
			for _, page := range pages {
				os.Remove(page)
			}
		}
	}
}

// checkLog fails the test if the log shows a panic or a data race. It prints the log of a failed test.
func (s *Server) checkLog() {
	log := s.Log.String()
	for _, bad := range []string{"panic", "DATA RACE", "fatal error", "goroutine "} {
		if strings.Contains(log, bad) {
			s.t.Errorf("the server logged %q", bad)
		}
	}
	if s.t.Failed() && log != "" {
		if len(log) > 8000 {
			log = log[:4000] + "\n[...]\n" + log[len(log)-4000:]
		}
		s.t.Logf("log of %v:\n%s", s.Cmd.Args, log)
	}
}

// Restart restarts a server that has exited, with the same addresses and settings, plus the given ones.
func (s *Server) Restart(settings ...string) *Server {
	s.t.Helper()
	cmd := exec.Command(s.Cmd.Path)
	cmd.Args, cmd.Dir = s.Cmd.Args, s.Cmd.Dir
	cmd.Env = append(append([]string(nil), s.Cmd.Env...), "LISTEN_ADDR="+s.Client, "ADMIN_ADDR="+s.Admin)
	cmd.Env = append(cmd.Env, settings...)
	return StartCommand(s.t, cmd)
}

// Fails checks that a server exits with the given code before it serves, and returns its stderr.
func Fails(t testing.TB, code int, cmd *exec.Cmd) (log string) {
	t.Helper()
	p, err := Launch(cmd)
	if err == nil {
		p.Kill()
		t.Fatalf("%v serves, want exit code %d", cmd.Args, code)
	}
	var failed *StartError
	if !errors.As(err, &failed) || cmd.ProcessState.ExitCode() != code {
		t.Fatalf("%v, want exit code %d", err, code)
	}
	return failed.Log
}

func (s *Server) Signal(sig syscall.Signal) {
	s.t.Helper()
	if err := s.Process.Signal(sig); err != nil {
		s.t.Fatalf("%v: %v", sig, err)
	}
}

// Exits waits for the process to exit, checks its exit code (-1 means a signal), and returns the log.
func (s *Server) Exits(code int) string {
	s.t.Helper()
	if err := s.Wait(Timeout); err == ErrHung {
		s.t.Fatalf("the server still runs after %v", Timeout)
	}
	if got := s.Cmd.ProcessState; got.ExitCode() != code {
		s.t.Fatalf("the server ended with %v, want exit code %d", got, code)
	}
	return s.Log.String()
}

// Logs waits for text in the log after the offset from, and returns the offset of its end.
func (s *Server) Logs(from int, text string) int {
	s.t.Helper()
	end, ok := s.Log.Await(from, text)
	if !ok {
		s.t.Fatalf("the log never has %q behind byte %d", text, from)
	}
	return end
}

// Get gets a page of the admin endpoint.
func (s *Server) Get(path string) (status int, body string) {
	s.t.Helper()
	status, body, err := s.Fetch(path)
	if err != nil {
		s.t.Fatal(err)
	}
	return status, body
}

// Metrics returns the metrics as they are now.
func (s *Server) Metrics() Metrics {
	s.t.Helper()
	m, err := s.ReadMetrics()
	if err != nil {
		s.t.Fatal(err)
	}
	return m
}

// AwaitMetric waits until a metric has a value.
func (s *Server) AwaitMetric(series string, want float64) {
	s.t.Helper()
	got := 0.0
	if !Until(func() bool { got = s.Metrics()[series]; return got == want }) {
		s.t.Fatalf("%s stays %v, want %v", series, got, want)
	}
}

// Until polls until ok returns true. It returns false if that takes longer than Timeout.
func Until(ok func() bool) bool {
	for end := time.Now().Add(Timeout); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// Linger is how long a server keeps reading after it has sent an error (§6.2). Data that a client
// sends later causes a reset, which may discard the unread error.
const Linger = time.Second

// CutOff reports whether err is a reset that came because the client kept writing for longer
// than Linger after the server had ended the connection.
func CutOff(err error, ended time.Time) bool {
	return (errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)) && time.Since(ended) > Linger
}

// Conclusive repeats a scenario until it reports that it has made its assertions. A scenario
// returns false when the machine stalled past a deadline that it depends on.
func Conclusive(t testing.TB, scenario func() bool) {
	t.Helper()
	const tries = 5
	for range tries {
		if scenario() {
			return
		}
		t.Log("the machine stalled; repeating the scenario")
	}
	t.Fatalf("the machine stalled in each of %d tries", tries)
}

// MoveLoops is the setting that moves event loops between threads often, so that a test covers loops
// that share a thread, loops on their own threads, and the moves.
const MoveLoops = "TICKETING_TEST_MOVE_LOOPS=50ms"
