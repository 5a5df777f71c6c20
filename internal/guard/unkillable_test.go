package guard

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Root without CAP_KILL cannot signal the processes of another user, as an ordinary user cannot after sudo.
const (
	withoutKill = "setpriv --bounding-set=-kill --inh-caps=-kill "
	asOtherUser = "setpriv --reuid=65534 "

	// Both commands run until file 3 ends. They close the job's output, so that the test can wait for that.
	foreignCommand = "exec " + asOtherUser + "sh -c 'echo ready; exec cat <&3 >/dev/null 2>&1'"
	foreignDaemon  = "exec " + asOtherUser + "sh -c 'setsid cat <&3 >/dev/null 2>&1 & echo ready'"

	saysWaiting = "cannot kill processes of another user: "
	saysGivenUp = "processes of another user still run: "
)

// lockForeign runs script under a lock on k. Closing input ends the other user's process.
func lockForeign(t *testing.T, s *servertest.Server, lease, script string) (r *servertest.Job, input *os.File) {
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
	cmd := exec.Command("sh", "-c", "exec "+withoutKill+`ticketing lock k --lease="$0" --linger=0s --grace=1s -- sh -c "$1"`, lease, script)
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
		"ticketing lock is killed": {foreignCommand, killLock, -1},
		"the guard is killed":      {foreignCommand, killGuard, exitSignal + int(syscall.SIGKILL)},
		"SIGTERM":                  {foreignCommand, func(_ *testing.T, r *servertest.Job) { r.Signal(syscall.SIGTERM) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t)
			r, input := lockForeign(t, s, "250s", c.script)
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

// When the lock ends, ticketing lock and its guard name what still runs, and exit without a release.
func TestLockEndsDespiteWhatItCannotKill(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script, maxHold string
		happens         func(*testing.T, *servertest.Job)
		code            int
	}{
		"a daemon":                 {"sleep 600 & " + foreignDaemon, "24s", func(*testing.T, *servertest.Job) {}, exitLeaseExpired},
		"the command":              {foreignCommand, "0s", func(*testing.T, *servertest.Job) {}, exitLeaseExpired},
		"ticketing lock is killed": {foreignCommand, "1h", killLock, -1},
		"the guard is killed":      {foreignCommand, "0s", killGuard, exitLeaseExpired},
		"the guard is stopped":     {foreignCommand, "0s", func(t *testing.T, r *servertest.Job) { servertest.Pause(t, guardOf(t, r)) }, exitLeaseExpired},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t, "MAX_HOLD="+c.maxHold)
			r, _ := lockForeign(t, s, "20s", c.script)
			c.happens(t, r)
			_, stderr := r.Exits(c.code)
			if !regexp.MustCompile(saysGivenUp + `cat\[\d+\]\n`).MatchString(stderr) {
				t.Errorf("stderr %q", stderr)
			}
			expired := func() bool {
				return strings.Contains(servertest.Run(t, 0, "history", "k", "--admin-addr="+s.Admin), "expired")
			}
			if !servertest.Until(expired) {
				t.Error("the key was not left to expire")
			}
		})
	}
}

func TestFreeingTheKeyEndsTheWaitForADaemon(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, "MAX_HOLD=1h")
	r, _ := lockForeign(t, s, "250s", foreignDaemon)
	r.AwaitStderr(saysWaiting)
	servertest.Run(t, 0, "keys", "free", "k", "--admin-addr="+s.Admin)
	if _, stderr := r.Exits(exitLeaseExpired); !strings.Contains(stderr, saysGivenUp) {
		t.Errorf("stderr %q", stderr)
	}
}

func killLock(_ *testing.T, r *servertest.Job)  { r.Signal(syscall.SIGKILL) }
func killGuard(t *testing.T, r *servertest.Job) { syscall.Kill(guardOf(t, r), syscall.SIGKILL) }
