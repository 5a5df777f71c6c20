package servertest

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/need"
)

// Job is a client command, such as `ticketing lock`, that a test runs in the background.
type Job struct {
	Cmd      *exec.Cmd
	Out, Err *Log          // empty if the command has a stdout or stderr of its own
	Ended    chan struct{} // closed when no process has its stdout or stderr open any more
	t        testing.TB
}

// GivenLease sets an explicit lease, so that `ticketing lock` prints no notice about how long its command may run.
const GivenLease = "TICKETING_LEASE=250s"

// ClientCommand prepares a client command for the server s, which may be nil. Its environment
// is minimal, plus environ. ticketing must be on PATH.
func ClientCommand(s *Server, environ []string, args ...string) *exec.Cmd {
	cmd := exec.Command("ticketing", args...)
	cmd.Env = Environ(append([]string{GivenLease}, environ...)...)
	if s != nil {
		cmd.Env = append(cmd.Env, "TICKETING_ADDR="+s.Client, "ADMIN_ADDR="+s.Admin)
	}
	return cmd
}

// Release runs `ticketing release` until the server has answered. On a busy machine the client
// may resend the release. The second copy then finds the key released, so exit code 12 counts
// as success.
func Release(t testing.TB, s *Server, environ []string, key, token string) {
	t.Helper()
	var out []byte
	if !Until(func() bool {
		cmd := ClientCommand(s, environ, "release", key, strings.TrimSpace(token))
		var err error
		out, err = cmd.CombinedOutput()
		return err == nil || cmd.ProcessState.ExitCode() == 12
	}) {
		t.Fatalf("%s is not released: %s", key, out)
	}
}

// StartJob starts a client command, and kills it when the test finishes.
func StartJob(t testing.TB, cmd *exec.Cmd) *Job {
	t.Helper()
	j := &Job{Cmd: cmd, Out: &Log{}, Err: &Log{}, Ended: make(chan struct{}), t: t}
	if cmd.Stdout == nil {
		cmd.Stdout = j.Out
	}
	if cmd.Stderr == nil {
		cmd.Stderr = j.Err
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		cmd.Wait()
		close(j.Ended)
	}()
	t.Cleanup(func() {
		cmd.Process.Kill()
		<-j.Ended
		if t.Failed() {
			t.Logf("%v\nstdout %q\nstderr %q", cmd.Args, j.Out, j.Err)
		}
	})
	return j
}

// StartOnTerminal runs a shell script in a new session on a pseudo-terminal. The terminal's
// output goes to the job's Out.
func StartOnTerminal(t testing.TB, s *Server, script string, args ...string) (*Job, *Keyboard) {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		need.Missing(t, "no terminals here: %v", err)
	}
	keyboard := os.NewFile(uintptr(fd), "/dev/ptmx") // non-blocking, or Close would wait for the Read below
	t.Cleanup(func() { keyboard.Close() })
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer tty.Close()
	cmd := ClientCommand(s, nil)
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", script}, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, tty, tty
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	j := StartJob(t, cmd)
	go func() { // copies the output until no process has the terminal open
		buffer := make([]byte, 4096)
		for {
			n, err := keyboard.Read(buffer)
			j.Out.Write([]byte(strings.ReplaceAll(string(buffer[:n]), "\r\n", "\n")))
			if err != nil {
				return
			}
		}
	}()
	return j, &Keyboard{keyboard, t}
}

// Keyboard is the input side of a pseudo-terminal.
type Keyboard struct {
	file *os.File
	t    testing.TB
}

func (k *Keyboard) Type(keys string) {
	k.t.Helper()
	if _, err := k.file.WriteString(keys); err != nil {
		k.t.Fatal(err)
	}
}

// HangUp closes the terminal, as the end of an ssh connection does.
func (k *Keyboard) HangUp() { k.file.Close() }

// AwaitStdout waits for text on stdout after the offset from, and returns the offset of its end.
func (j *Job) AwaitStdout(from int, text string) int {
	j.t.Helper()
	end, ok := j.Out.Await(from, text)
	if !ok {
		j.t.Fatalf("%q does not come; there is %q", text, j.Out)
	}
	return end
}

// AwaitStderr waits for text on stderr.
func (j *Job) AwaitStderr(text string) {
	j.t.Helper()
	if _, ok := j.Err.Await(0, text); !ok {
		j.t.Fatalf("%q does not come; there is %q", text, j.Err)
	}
}

func (j *Job) Signal(s syscall.Signal) {
	j.t.Helper()
	if err := j.Cmd.Process.Signal(s); err != nil {
		j.t.Fatal(err)
	}
}

// AwaitExit waits until the process, and every process that shares its stdout or stderr, has exited.
func (j *Job) AwaitExit() {
	j.t.Helper()
	select {
	case <-j.Ended:
	case <-time.After(Timeout):
		j.t.Fatal("does not end")
	}
}

// Exits calls AwaitExit and checks the exit code. It filters stderr with [WithoutOutages], because
// on a busy machine any command may have to wait for a connection or a file.
func (j *Job) Exits(code int) (stdout, stderr string) {
	j.t.Helper()
	j.AwaitExit()
	if got := j.Cmd.ProcessState.ExitCode(); got != code {
		j.t.Fatalf("exit code %d (%v), want %d", got, j.Cmd.ProcessState, code)
	}
	return j.Out.String(), WithoutOutages(j.Err.String())
}

// WithoutOutages removes the lines by which a command says that it waits for a connection, or that its
// certificate was slow to read.
func WithoutOutages(stderr string) string {
	var lines strings.Builder
	for line := range strings.Lines(stderr) {
		if !strings.Contains(line, ": no connection yet: ") && !strings.Contains(line, ": its files were not read within ") {
			lines.WriteString(line)
		}
	}
	return lines.String()
}

// Holds reports whether a client holds the key.
func (s *Server) Holds(key string) bool {
	s.t.Helper()
	const timeout = 10
	cmd := ClientCommand(s, nil, "acquire", key, "--wait=0s")
	token, err := cmd.Output()
	if err != nil {
		if cmd.ProcessState.ExitCode() != timeout {
			s.t.Fatalf("%v: %v", cmd.Args, err)
		}
		return true
	}
	Release(s.t, s, nil, key, string(token))
	return false
}
