package main

import (
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func TestOnlyAConflictIsQuiet(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"STATE_DIR=" + servertest.StateDir(t), "MAX_HOLD=1h"})
	lock := func(code int, loud string, args ...string) {
		t.Helper()
		args = append([]string{"lock", "--wait=0s"}, args...)
		stdout, stderr := servertest.StartJob(t, servertest.ClientCommand(s, nil, args...)).Exits(code)
		if stdout != "" || !strings.Contains(stderr, loud) || loud == "" && stderr != "" {
			t.Errorf("%q: stdout %q, stderr %q", args, stdout, stderr)
		}
	}
	startGatedJob(t, s, "")
	for _, kind := range []string{"--keep=10m", "--shared", "--limit=2", "--also=a", "--also=a --atomic"} {
		lock(0, "", append(strings.Fields(kind), "k", "--conflict-exit-code=0", "--", "echo", "was run")...)
	}
	lock(255, "", "k", "-E", "255", "--", "true")
	lock(exitTimeout, "timed out", "k", "--", "true")
	lock(exitSetting, "0..255", "k", "-E", "256", "--", "true")
	lock(exitTimeout, "", "free", "-E0", "--", "sh", "-c", "exit 10")
	lock(exitTimeout, "enclosing", "free", "--", "ticketing", "lock", "free", "--wait=0s", "-E0", "--", "true")
	lock(exitTimeout, "lease", "short", "-E0", "--lease=5s", "--min-work-budget=5s", "--", "true")
	s.CrashHost()
	lock(exitNoSession, "could not connect", "k", "-E0", "--wait=1s", "--", "true")
	s = s.Restart()
	lock(exitNoSession, "paused after a crash", "free", "-E0", "--", "true")
}

// rerun starts the cron job on k again, and returns its exit code and its output.
func rerun(t *testing.T, s *servertest.Server, flags string) (code int, output string) {
	t.Helper()
	args := slices.Concat([]string{"lock", "k", "--wait=0s", "-E0"}, strings.Fields(flags), []string{"--", "echo", "was run"})
	job := servertest.StartJob(t, servertest.ClientCommand(s, nil, args...))
	job.AwaitExit()
	return job.Cmd.ProcessState.ExitCode(), job.Out.String() + servertest.WithoutOutages(job.Err.String())
}

func wantSilentSkip(t *testing.T, s *servertest.Server, flags string) {
	t.Helper()
	if code, output := rerun(t, s, flags); code != exitOK || output != "" {
		t.Errorf("with %q, the exit code is %d and the output %q, want a silent skip", flags, code, output)
	}
}

// The job dies with its guard, as in a container that is killed, so nothing releases the key. One retry waits to take over.
func TestAFurtherRetryBesideAKilledJobFails(t *testing.T) {
	t.Parallel()
	for _, keys := range []string{"", "--also=a", "--also=a --atomic"} {
		s := start(t, nil)
		flags := keys + " --keep=10m"
		args := slices.Concat([]string{"lock", "k"}, strings.Fields(flags), []string{"--", "sh", "-c", "echo $PPID ready; exec sleep 600"})
		job := servertest.StartJob(t, servertest.ClientCommand(s, nil, args...))
		job.AwaitStdout(0, "ready\n")
		wantSilentSkip(t, s, flags)

		guard, err := strconv.Atoi(strings.Fields(job.Out.String())[0])
		need.Require(t, err)
		servertest.Pause(t, job.Cmd.Process.Pid)
		need.Require(t, syscall.Kill(guard, syscall.SIGKILL))
		job.Signal(syscall.SIGKILL)
		job.AwaitExit()
		s.AwaitMetric("ticketing_connections", 0)
		// A retry that comes between two attempts of the waiting one takes its place, so either may fail.
		args = slices.Concat([]string{"lock", "k", "--wait=0s", "-E0"}, strings.Fields(flags), []string{"--", "true"})
		first, second := servertest.StartJob(t, servertest.ClientCommand(s, nil, args...)), servertest.StartJob(t, servertest.ClientCommand(s, nil, args...))
		select {
		case <-first.Ended:
			exitsSaying(t, first, exitTimeout, "has disconnected; its lease expires in ")
		case <-second.Ended:
			exitsSaying(t, second, exitTimeout, "has disconnected; its lease expires in ")
		}
		wantSilentSkip(t, s, keys) // without --keep, no run is owed
	}
}

func TestARetryBesideAFinishedJobIsSkipped(t *testing.T) {
	t.Parallel()
	for maxHold, keep := range map[string]string{"24h": "10m", "250s": "250s", "1m": "1m"} {
		for _, keys := range []string{"", "--also=a", "--also=a --atomic"} {
			s := start(t, []string{"MAX_HOLD=" + maxHold})
			flags := keys + " --keep=" + keep
			if code, output := rerun(t, s, flags); code != exitOK || output != "was run\n" {
				t.Fatalf("MAX_HOLD=%s, %q: the first run's exit code is %d and its output %q, want success", maxHold, flags, code, output)
			}
			s.AwaitMetric("ticketing_connections", 0)
			wantSilentSkip(t, s, flags)
		}
	}
}

// The answer about the holder decides between a silent skip and a failure, so lock waits for it.
func TestARetryBesideAKilledJobFailsOnASlowServer(t *testing.T) {
	t.Parallel()
	s := newPeer(t, nil, scripted.Choose(func(f scripted.Frame) scripted.Order {
		if f.Op == codec.OpInspect {
			return scripted.After(1500*time.Millisecond, scripted.Honest())
		}
		return scripted.Honest()
	}))
	s.HoldDisconnected("k", time.Hour)
	cmd := servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--keep=10m", "--wait=0s", "-E0", "--", "true")
	exitsSaying(t, servertest.StartJob(t, cmd), exitTimeout, "has disconnected")
}

func TestWaitingLineNamesTheHolder(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "m", "--lease=250s", "--name=backup")).Exits(exitOK)
	for _, flags := range []string{"", "--also=a --also=z", "--also=b --also=z --atomic"} {
		servertest.Conclusive(t, func() bool { // a stalled server leaves the holder out
			r, _ := servertest.StartOnTerminal(t, s, "exec ticketing lock m --wait=200s "+flags+" -- true")
			r.AwaitStdout(r.AwaitStdout(0, `" until `), "\n")
			r.Signal(syscall.SIGTERM)
			r.Exits(exitSignal + int(syscall.SIGTERM))
			return strings.Contains(r.Out.String(), `: "m" is held by "backup"`+"\n")
		})
	}
}

// The server never answers the question for the holder: the line lacks the name, and CMD runs.
func TestWaitingLineWithoutAnAnswer(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	token, _ := servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "k", "--lease=250s")).Exits(exitOK)
	l := servertest.Listen(t)
	servertest.Relay(t, l, func(int) servertest.Route {
		observer := s.Metrics().Sum("ticketing_waiters") > 0
		return servertest.Route{Addr: s.Client, Drops: func(data []byte, _ bool) bool { return observer && data != nil }}
	})
	r, _ := servertest.StartOnTerminal(t, s, "exec ticketing lock k --wait=200s --addr=$0 -- echo was run", l.Addr().String())
	r.AwaitStdout(r.AwaitStdout(0, `" until `), "\n")
	servertest.Release(t, s, nil, "k", strings.TrimSpace(token))
	r.AwaitStdout(0, "was run\n")
	if shown, _ := r.Exits(exitOK); strings.Contains(shown, "held by") {
		t.Errorf("the question was answered: %s", shown)
	}
}
