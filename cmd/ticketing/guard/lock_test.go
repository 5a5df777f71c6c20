package guard

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// lockUp runs ticketing lock k with a command and waits until that is ready.
func lockUp(t *testing.T, s *servertest.Server, flags []string, command ...string) *servertest.Job {
	t.Helper()
	args := append([]string{"lock", "k"}, flags...)
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, append(append(args, "--"), command...)...))
	r.AwaitStdout(0, "ready\n")
	return r
}

// Stdin, stdout and every other open file are the command's own.
func TestLockLeavesFilesAlone(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	data := make([]byte, 1<<20)
	source := rand.NewChaCha8([32]byte{7})
	source.Read(data)
	path := t.TempDir() + "/data"
	writeFile(t, path, string(data))

	cmd := servertest.ClientCommand(s, nil, "lock", "k", "--", "cat")
	cmd.Stdin = bytes.NewReader(data) // a pipe
	if out, err := cmd.Output(); err != nil || !bytes.Equal(out, data) {
		t.Errorf("through a pipe: %d bytes of %d, %v", len(out), len(data), err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	cmd = servertest.ClientCommand(s, nil, "lock", "k", "--", "cat")
	cmd.Stdin = file
	if out, err := cmd.Output(); err != nil || !bytes.Equal(out, data) {
		t.Errorf("from a file: %d bytes of %d, %v", len(out), len(data), err)
	}
	// What the command does not read stays in the file for who reads on.
	if _, err := file.Seek(0, 0); err != nil {
		t.Fatal(err)
	}
	cmd = servertest.ClientCommand(s, nil, "lock", "k", "--", "true")
	cmd.Stdin = file
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
	if at, _ := file.Seek(0, 1); at != 0 {
		t.Errorf("%d bytes of stdin were taken from the command", at)
	}
	// Every other file it has is one that this process would have given it.
	other, err := os.Create(t.TempDir() + "/other")
	if err != nil {
		t.Fatal(err)
	}
	files := func(args ...string) string {
		cmd := servertest.ClientCommand(s, nil, args[1:]...)
		cmd.Path, cmd.Args = args[0], args
		if cmd.Path, err = exec.LookPath(args[0]); err != nil {
			t.Fatal(err)
		}
		cmd.ExtraFiles = []*os.File{other}
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	list := []string{"sh", "-c", "ls /proc/self/fd; ulimit -n; echo three >&3"}
	if direct, locked := files(list...), files(append([]string{"ticketing", "lock", "k", "--"}, list...)...); direct != locked {
		t.Errorf("files %q, without ticketing lock %q", locked, direct)
	}
	if text, _ := os.ReadFile(other.Name()); string(text) != "three\nthree\n" {
		t.Errorf("file 3 got %q", text)
	}
}

func TestLockPassesSignalsOn(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	sent := []syscall.Signal{
		syscall.SIGINT, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT,
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGWINCH, syscall.SIGCONT, syscall.SIGTSTP,
	}
	r := lockUp(t, s, nil, "probe", "signals", "11", "7")
	at := 0
	for _, sig := range sent {
		r.Signal(sig)
		at = r.AwaitStdout(at, unix.SignalName(sig)+"\n")
	}
	if _, stderr := r.Exits(7); stderr != "" {
		t.Errorf("stderr %q", stderr)
	}
	if s.Holds("k") {
		t.Error("the key was not released")
	}
}

// "pkill -f KEY" reaches the command: only ticketing lock has the key in its command line.
func TestSignalByKey(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	key := fmt.Sprintf("key-of-%d", os.Getpid())
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", key, "--", "probe", "signals", "1", "0"))
	r.AwaitStdout(0, "ready\n")
	lists, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, list := range lists {
		if line, _ := os.ReadFile(list); bytes.Contains(line, []byte(key)) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(list)))
			syscall.Kill(pid, syscall.SIGTERM)
		}
	}
	r.AwaitStdout(0, "SIGTERM\n")
	r.Exits(0)
}

// A command that a signal ends ends ticketing lock with 128+N, as in a shell.
func TestLockExitsAsASignalledCommand(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGALRM} {
		r := lockUp(t, s, nil, "sh", "-c", "echo ready; exec sleep 60")
		r.Signal(sig)
		r.Exits(exitSignal + int(sig))
		if s.Holds("k") {
			t.Errorf("%v: the key was not released", sig)
		}
	}
}

func TestLockSignalsTheWholeGroup(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r := lockUp(t, s, nil, "probe", "forks", "signals", "2", "0")
	r.Signal(syscall.SIGCONT) // the group leader survives this signal
	at := r.AwaitStdout(0, "SIGCONT\n")
	r.Signal(syscall.SIGINT) // the group leader dies of this signal
	r.AwaitStdout(at, "SIGINT\n")
	r.Exits(exitSignal + int(syscall.SIGINT))
}

// A signal ends the waiting: nothing is run, and the server has no waiter more.
func TestASignalEndsTheWaiting(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	if err := servertest.ClientCommand(s, nil, "acquire", "k", "--lease=250s").Run(); err != nil {
		t.Fatal(err)
	}
	acquire, lock := []string{"acquire", "k", "--wait=255s"}, []string{"lock", "k", "--wait=255s", "--", "echo", "was run"}
	for _, c := range []struct {
		args []string
		sig  syscall.Signal
	}{{acquire, syscall.SIGINT}, {lock, syscall.SIGINT}, {acquire, syscall.SIGQUIT}, {lock, syscall.SIGTERM}, {lock, syscall.SIGUSR2}} {
		r := servertest.StartJob(t, servertest.ClientCommand(s, nil, c.args...))
		s.AwaitMetric("ticketing_waiters", 1)
		r.Signal(c.sig)
		stdout, stderr := r.Exits(exitSignal + int(c.sig))
		if want := "ticketing: " + unix.SignalName(c.sig) + " while waiting for \"k\"\n"; stdout != "" || stderr != want {
			t.Errorf("%v: stdout %q, stderr %q, want %q", c.args, stdout, stderr, want)
		}
		s.AwaitMetric("ticketing_waiters", 0)
	}
}

// A signal that was ignored before stays ignored, for the command too.
func TestLockKeepsIgnoredSignals(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	cmd := servertest.ClientCommand(s, nil)
	cmd.Path, cmd.Args = "/bin/sh", []string{"sh", "-c", `trap "" HUP; exec ticketing lock k -- sh -c 'probe ignored; exec probe signals 1 0'`}
	r := servertest.StartJob(t, cmd)
	r.AwaitStdout(0, "ready\n")
	r.Signal(syscall.SIGHUP)
	r.Signal(syscall.SIGUSR1)
	if stdout, _ := r.Exits(0); stdout != "SIGHUP\nready\nSIGUSR1\n" {
		t.Errorf("stdout %q", stdout)
	}
}

// A message that no process reads does not end ticketing lock before its command.
func TestLockWithoutReadersOfStderr(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := servertest.ClientCommand(s, nil, "lock", "k", "--", "sh", "-c", `ticketing release k "$TICKETING_TOKEN"; exit 6`)
	cmd.Stderr = writer
	r := servertest.StartJob(t, cmd)
	writer.Close()
	reader.Close()
	r.Exits(6)
}

// The command is told of its own lock, also within another one.
func TestLockWithinALock(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	out, err := servertest.ClientCommand(s, []string{"KEPT=as it is"}, "lock", "outer", "--",
		"ticketing", "lock", "inner", "--", "env").Output()
	if err != nil {
		t.Fatal(err)
	}
	text := "\n" + string(out)
	for _, name := range []string{"TICKETING_KEY", "TICKETING_TOKEN"} {
		if n := strings.Count(text, "\n"+name+"="); n != 1 {
			t.Errorf("the command's environment has %s %d times, want once:\n%s", name, n, out)
		}
	}
	for _, want := range []string{"TICKETING_KEY=inner", "KEPT=as it is"} {
		if !strings.Contains(text, "\n"+want+"\n") {
			t.Errorf("the command's environment lacks %q:\n%s", want, out)
		}
	}
}

// A program that the kernel does not run is found out when the key is held.
func TestLockOfWhatIsNoProgram(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	path := t.TempDir() + "/script"
	writeFile(t, path, "\x7fELF\x00\x00")
	if err := os.Chmod(path, 0o700); err != nil {
		t.Fatal(err)
	}
	var exit *exec.ExitError
	out, err := servertest.ClientCommand(s, nil, "lock", "k", "--", path).Output()
	if !errors.As(err, &exit) {
		t.Fatalf("running lock returned %v, want exit code 2; stdout is %q", err, out)
	}
	if exit.ExitCode() != 2 {
		t.Errorf("lock's exit code is %d, want 2; stderr is %q", exit.ExitCode(), exit.Stderr)
	}
	if len(out) > 0 {
		t.Errorf("lock's stdout is %q, want it empty", out)
	}
	if n := strings.Count(string(exit.Stderr), "\n"); n != 1 {
		t.Errorf("lock's stderr has %d lines, want 1: %q", n, exit.Stderr)
	}
	if !strings.Contains(string(exit.Stderr), "cannot be run: exec format error") {
		t.Errorf("stderr %q", exit.Stderr)
	}
	if s.Holds("k") {
		t.Error("the key was not released")
	}
}

// Without --keep, the exit code is that of the command, so only the message shows that the job was cut short.
func TestLockNamesLeftoversThatGetASignal(t *testing.T) {
	t.Parallel()
	r := lockUp(t, servertest.Start(t), []string{"--linger=1h"}, "sh", "-c", afterCMD)
	r.Signal(syscall.SIGTERM)
	if _, stderr := r.Exits(0); !strings.Contains(stderr, "passing SIGTERM to processes that CMD left running: ") {
		t.Errorf("stderr %q", stderr)
	}
}

// strace imitates QEMU's user emulation, which refuses the call in the same way.
func TestLockNamesWhatTheKernelLacks(t *testing.T) {
	t.Parallel()
	need.Tool(t, "strace")
	cmd := exec.Command("strace", "-f", "-o/dev/null", "-etrace=prctl", "-einject=prctl:error=EINVAL", "ticketing", "lock", "k", "--", "true")
	cmd.Env = servertest.ClientCommand(servertest.Start(t), nil).Env
	_, stderr := servertest.StartJob(t, cmd).Exits(1)
	if !strings.Contains(stderr, "prctl: invalid argument; ") || !strings.Contains(stderr, "PR_SET_CHILD_SUBREAPER") {
		t.Errorf("stderr %q", stderr)
	}
}
