package guard

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Root without CAP_KILL cannot signal the processes of another user, as an ordinary user cannot after sudo.
const (
	withoutKill = "setpriv --bounding-set=-kill --inh-caps=-kill "
	asOtherUser = "setpriv --reuid=65534 "

	// These commands run until file 3 ends. They close the job's output, so that the test can wait for that.
	foreignCommand = "exec " + asOtherUser + "sh -c 'echo ready; exec cat <&3 >/dev/null 2>&1'"
	foreignWorker  = "exec " + asOtherUser + "sh -c 'cat <&3 >/dev/null 2>&1 & echo ready'"
	foreignDaemon  = "exec " + asOtherUser + "sh -c 'setsid cat <&3 >/dev/null 2>&1 & echo ready'"

	saysWaiting = "cannot kill processes of another user: "
	saysEnding  = "processes of another user still run: "
)

// lockForeign runs script under a lock on the keys k and other. Closing input ends the other user's process.
func lockForeign(t *testing.T, s *servertest.Server, script string, flags ...string) (r *servertest.Job, input *os.File) {
	t.Helper()
	need.Tool(t, "setpriv")
	if out, err := exec.Command("sh", "-c", withoutKill+asOtherUser+"true").CombinedOutput(); err != nil {
		need.Missing(t, "cannot run a process as another user: %s", out)
	}
	read, input, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	cmd := exec.Command("sh", "-c", "exec "+withoutKill+`ticketing lock k --also=other --lease=250s --linger=1ms --grace=1s $1 -- sh -c "$0"`, script, strings.Join(flags, " "))
	cmd.Env, cmd.ExtraFiles = servertest.ClientCommand(s, nil).Env, []*os.File{read}
	r = servertest.StartJob(t, cmd)
	t.Cleanup(func() { input.Close() })
	r.AwaitStdout(0, "ready\n")
	return r, input
}

// The key stays locked while a process runs that cannot be killed, and is released when that exits.
func TestLockWaitsForWhatItCannotKill(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script  string
		happens func(*testing.T, *servertest.Job)
		code    int
	}{
		"a daemon":                 {foreignDaemon, func(*testing.T, *servertest.Job) {}, 0},
		"a worker":                 {foreignWorker, func(*testing.T, *servertest.Job) {}, 0},
		"ticketing lock is killed": {foreignCommand, killLock, -1},
		"the guard is killed":      {foreignCommand, killGuard, exitSignal + int(syscall.SIGKILL)},
		"SIGTERM":                  {foreignCommand, func(_ *testing.T, r *servertest.Job) { r.Signal(syscall.SIGTERM) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t)
			r, input := lockForeign(t, s, c.script)
			c.happens(t, r)
			r.AwaitStderr(saysWaiting)
			if !s.Holds("k") {
				t.Error("the key is free while the process runs")
			}
			input.Close()
			_, stderr := r.Exits(c.code)
			if s.Holds("k") || strings.Contains(stderr, "terminating") || strings.Count(stderr, saysWaiting) != 1 {
				t.Errorf("the key is held: %v; stderr %q", s.Holds("k"), stderr)
			}
		})
	}
}

// If ticketing lock exited when the lock ends, a loop around it would start a second job, and its other keys would expire.
func TestLockOutlivesWhatItCannotKill(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script  string
		happens func(*testing.T, *servertest.Job)
	}{
		"a command":            {foreignCommand, func(*testing.T, *servertest.Job) {}},
		"a daemon":             {"sleep 600 & " + foreignDaemon, func(_ *testing.T, r *servertest.Job) { r.AwaitStderr(saysWaiting) }},
		"the guard is killed":  {foreignCommand, killGuard},
		"the guard is stopped": {foreignDaemon, func(t *testing.T, r *servertest.Job) { servertest.Pause(t, guardOf(t, r)) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t, "MAX_HOLD=1h")
			r, input := lockForeign(t, s, c.script)
			c.happens(t, r)
			servertest.Run(t, 0, "keys", "free", "k", "--admin-addr="+s.Admin)
			r.AwaitStderr(saysEnding)
			time.Sleep(2 * time.Second) // a wrong exit would have happened by now
			if isGone(r.Cmd.Process.Pid) || !s.Holds("other") {
				t.Error("ticketing lock has exited or released its other key while the process runs")
			}
			input.Close()
			_, stderr := r.Exits(exitLeaseExpired)
			named := regexp.MustCompile(saysEnding+`cat\[\d+\];`).FindAllString(stderr, -1)
			if len(named) != 1 || s.Holds("other") {
				t.Errorf("the other key is held: %v; stderr %q", s.Holds("other"), stderr)
			}
		})
	}
}

func killLock(_ *testing.T, r *servertest.Job)  { r.Signal(syscall.SIGKILL) }
func killGuard(t *testing.T, r *servertest.Job) { syscall.Kill(guardOf(t, r), syscall.SIGKILL) }
