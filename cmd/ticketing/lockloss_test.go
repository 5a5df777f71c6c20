package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// With the default lease of 250 s, the first renewal would come after 83 s.
func TestLockSoonNoticesThatItsKeyWasFreed(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h"})
	job := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--", "sh", "-c", "echo ready; sleep 75"))
	job.AwaitStdout(0, "ready\n")
	servertest.StartJob(t, servertest.ClientCommand(s, nil, "keys", "free", "k")).Exits(0)
	if _, stderr := job.Exits(exitLeaseExpired); !strings.Contains(stderr, "the server no longer has the lock; an operator may have freed it") {
		t.Errorf("stderr %q", stderr)
	}
}

// gatedJob is a job that has started, and exits with the code that finish is given.
type gatedJob struct {
	*servertest.Job
	stdin io.WriteCloser
}

func startGatedJob(t *testing.T, s *servertest.Server, flags string) gatedJob {
	t.Helper()
	job := queueGatedJob(t, s, flags)
	job.AwaitStdout(0, "ready\n")
	return job
}

// queueGatedJob does not wait until CMD runs.
func queueGatedJob(t *testing.T, s *servertest.Server, flags string) gatedJob {
	t.Helper()
	args := slices.Concat([]string{"lock", "k"}, strings.Fields(flags), []string{"--", "sh", "-c", `echo ready; read code; exit $code`})
	cmd := servertest.ClientCommand(s, nil, args...)
	stdin, err := cmd.StdinPipe()
	need.Require(t, err)
	return gatedJob{servertest.StartJob(t, cmd), stdin}
}

func (j gatedJob) finish(code int) { fmt.Fprintln(j.stdin, code) }

// The server extends no lease, so no renewal reveals the loss: only the release does.
func TestLockFailsIfItsReleaseFindsTheKeyLost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		flags      string
		code, want int
	}{
		"one key":        {"", 0, exitLeaseExpired},
		"one of several": {"--also=a --also=z", 0, exitLeaseExpired},
		"a set":          {"--also=a --atomic", 0, exitLeaseExpired},
		"a permit":       {"--limit=2", 0, exitLeaseExpired},
		"a reader":       {"--shared", 0, exitLeaseExpired},
		"CMD fails":      {"", 3, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t, []string{"MAX_HOLD=0s"})
			job := startGatedJob(t, s, c.flags)
			servertest.StartJob(t, servertest.ClientCommand(s, nil, "keys", "free", "k")).Exits(exitOK)
			servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "k")).Exits(exitOK)
			job.finish(c.code)
			if _, stderr := job.Exits(c.want); !strings.Contains(stderr, "the token did not hold the key") {
				t.Errorf("stderr is %q, want it to name the failed release", stderr)
			}
		})
	}
}

// The job ends before its first renewal, so only the keep reveals the loss.
func TestLockFailsIfItsKeepFindsTheKeyLost(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{
		"--keep=1ms", // the keep time is over
		"--keep=10m",
		"--keep=24h", // all of MAX_HOLD
		"--keep=10m --also=a --also=z",
		"--keep=10m --also=a --atomic",
		"--keep=10m --limit=2",
		"--keep=10m --shared",
	} {
		s := start(t, nil)
		job := startGatedJob(t, s, flags)
		servertest.StartJob(t, servertest.ClientCommand(s, nil, "keys", "free", "k")).Exits(exitOK)
		job.finish(0)
		if _, stderr := job.Exits(exitLeaseExpired); !strings.Contains(stderr, "was lost") {
			t.Errorf("with %q, stderr is %q, want it to name the loss", flags, stderr)
		}
		if stdout, _ := servertest.StartJob(t, servertest.ClientCommand(s, nil, "keys")).Exits(exitOK); strings.Contains(stdout, "kept") {
			t.Errorf("with %q, the keys are %q, want none kept, so that a retry runs", flags, stdout)
		}
	}
}

// The restarted server has forgotten the lock, but grants the key to nobody.
func TestLockSucceedsInThePauseAfterACrash(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", "--also=a", "--also=a --atomic"} {
		s := start(t, []string{"MAX_HOLD=0s", "STATE_DIR=" + servertest.StateDir(t)})
		job := startGatedJob(t, s, flags)
		s.CrashHost()
		s.Restart()
		job.finish(0)
		if _, stderr := job.Exits(exitOK); !strings.Contains(stderr, "release") {
			t.Errorf("with %q, stderr is %q, want it to name the failed release", flags, stderr)
		}
	}
}

// Nobody else has had the key, so the job has not lost it. But after the pause, another host would run the job again.
func TestLockIsIndeterminateIfItsKeepIsRefusedInThePause(t *testing.T) {
	t.Parallel()
	s := newPeer(t, nil, scripted.Choose(func(f scripted.Frame) scripted.Order {
		switch {
		case f.Op == codec.OpExtend && f.Keep:
			return scripted.NotHeld()
		case f.Op == codec.OpInspect:
			paused := codec.AppendInspection(nil, &codec.Inspection{Paused: true})
			reply := binary.BigEndian.AppendUint64([]byte{byte(codec.OpInspected)}, f.ID)
			return scripted.Raw(slices.Concat(reply, paused, []byte("\n")))
		}
		return scripted.Honest()
	}))
	job := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--keep=10m", "--", "true"))
	exitsSaying(t, job, exitIndeterminate, "its key may not stay locked")
}

func TestLockSucceedsIfItsReleaseIsInDoubt(t *testing.T) {
	t.Parallel()
	for says, c := range map[string]struct{ first, later scripted.Order }{
		"indeterminate":    {scripted.Silent(), scripted.Silent()},
		"is not confirmed": {scripted.CutAfter(), scripted.NotHeld()},
	} {
		s := newPeer(t, nil, c.later)
		s.MaxHold(0) // so that the release is the second request
		s.Script(scripted.Honest(), c.first)
		job := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--", "true"))
		if _, stderr := job.Exits(exitOK); !strings.Contains(stderr, says) {
			t.Errorf("stderr is %q, want it to contain %q", stderr, says)
		}
	}
}

// The job ends within its lease, and the server gets to the release only after the lease has expired.
func TestLockSucceedsIfItsLeaseExpiresAfterTheJob(t *testing.T) {
	t.Parallel()
	s := newPeer(t, nil, scripted.After(3*time.Second, scripted.NotHeld()))
	s.MaxHold(0)
	s.Script(scripted.Honest())
	job := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--lease=3s", "--grace=0s", "--", "true"))
	if _, stderr := job.Exits(exitOK); !strings.Contains(stderr, "release") {
		t.Errorf("stderr is %q, want it to name the failed release", stderr)
	}
}

func TestLockNamesARevokedSecret(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h", "AUTH_SECRET=the-old-secret-of-this-server"})
	job := servertest.StartJob(t, servertest.ClientCommand(s, []string{"AUTH_SECRET=the-old-secret-of-this-server"}, "lock", "k", "--lease=20s", "--", "sh", "-c", "echo ready; sleep 75"))
	job.AwaitStdout(0, "ready\n")
	s.Signal(syscall.SIGKILL)
	s.Exits(-1)
	start(t, []string{"MAX_HOLD=1h", "AUTH_SECRET=the-new-secret-of-this-server", "LISTEN_ADDR=" + s.Client})
	if _, stderr := job.Exits(exitLeaseExpired); !strings.Contains(stderr, "the secret is wrong") {
		t.Errorf("stderr %q", stderr)
	}
}

func TestLockSurvivesARotation(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "secrets")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("old\n")
	s := start(t, []string{"AUTH_SECRET_FILE=" + file})
	lock := func(script string) *servertest.Job {
		return servertest.StartJob(t, servertest.ClientCommand(s, []string{"AUTH_SECRET_FILE=" + file},
			"lock", "k", "--lease=10s", "--wait=10m", "--", "sh", "-c", script))
	}
	holder := lock("echo ready; sleep 15")
	holder.AwaitStdout(0, "ready\n")
	waiter := lock("true")
	s.AwaitMetric("ticketing_waiters", 1) // a command that starts during a write would find the file empty
	for _, step := range []string{"old\nnew\n", "new\nold\n", "new\n"} {
		write(step)
		servertest.StartJob(t, servertest.ClientCommand(s, nil, "reload")).Exits(0)
	}
	s.Logs(0, "the reload has revoked its secret")
	holder.Exits(0)
	waiter.Exits(0)
}

// A running job does not follow a raise of MAX_HOLD. Its error must not blame the server, which answers.
func TestLockNamesTheMaxHoldFromBeforeARaise(t *testing.T) {
	checkErrorAfterNewMaxHold(t, time.Hour, "raise it for longer commands; the limit for this job was 20s, and a raise helps only later jobs")
}

func TestLockNamesNoLimitAfterARestartWithoutMaxHold(t *testing.T) {
	checkErrorAfterNewMaxHold(t, 0, "raise it for longer commands")
}

// checkErrorAfterNewMaxHold changes MAX_HOLD from 20 s while a job runs, and checks the advice with which lock exits.
func checkErrorAfterNewMaxHold(t *testing.T, maxHold time.Duration, advice string) {
	t.Parallel()
	s := newPeer(t, nil, scripted.Honest())
	s.MaxHold(20 * time.Second)
	job := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--lease=12s", "--", "sleep", "75"))
	isRenewal := func(f scripted.Frame) bool { return f.Op == codec.OpExtend }
	if !servertest.Until(func() bool { return slices.ContainsFunc(s.Frames(), isRenewal) }) {
		t.Fatal("no renewal has arrived, want one")
	}
	s.MaxHold(maxHold)
	for _, conn := range s.Conns() { // as in a restart
		conn.Cut()
	}
	want := "the server's MAX_HOLD has ended the lock: " + advice + "\n"
	if _, stderr := job.Exits(exitLeaseExpired); !strings.HasSuffix(stderr, want) {
		t.Errorf("stderr is %q, want it to end with %q", stderr, want)
	}
}

// A command that began with so little of its lease would be killed at once.
func TestLockWaitsAgainAfterALateGrant(t *testing.T) {
	t.Parallel()
	s := newPeer(t, nil, scripted.Honest())
	s.MaxHold(0)
	s.Script(scripted.Choose(func(scripted.Frame) scripted.Order {
		time.Sleep(7700 * time.Millisecond)
		return scripted.Honest()
	}))
	job := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--lease=10s", "--wait=60s", "--", "sh", "-c", `echo "$TICKETING_TOKEN"`))
	if stdout, _ := job.Exits(0); stdout == "1\n" || s.Frames()[0].Op != codec.OpAcquire {
		t.Errorf("CMD ran with token %q", stdout)
	}
}

func TestBytesArePassedOnOrRefused(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	const latin1, replaced = "M\xfcller", "M\ufffdller"
	s, dir := start(t, nil), t.TempDir()
	addr, admin := "--addr="+s.Client, "--admin-addr="+s.Admin
	script := filepath.Join(dir, latin1)
	if err := os.WriteFile(script, []byte("#!/bin/sh\nprintf '%s' \"$1\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if got := servertest.Run(t, 0, "lock", "k", addr, "--", script, latin1); got != latin1 {
		t.Errorf("CMD got %q", got)
	}
	servertest.Run(t, 0, "acquire", replaced, "--name="+replaced, "--lease=250s", addr)
	for _, args := range [][]string{
		{"lock", latin1, addr, "--", "true"}, {"lock", "k", "--also=" + latin1, addr, "--", "true"},
		{"acquire", "k", "--name=" + latin1, addr}, {"release", latin1, "1", addr}, {"inspect", latin1, addr},
		{"keys", latin1, admin}, {"history", latin1, admin}, {"keys", "free", latin1, admin},
		{"keys", "free", "--prefix=" + latin1, admin}, {"keys", "free", "--holder=" + latin1, admin},
	} {
		out := servertest.Run(t, exitSetting, args...)
		for _, want := range []string{`"M\xfcller"`, "UTF-8"} {
			if !strings.Contains(out, want) {
				t.Errorf("%q: the error is %q, want it to contain %s", args, out, want)
			}
		}
	}
	servertest.Run(t, exitTimeout, "acquire", replaced, "--wait=0s", addr)
}
