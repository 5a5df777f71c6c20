package main

import (
	"strings"
	"syscall"
	"testing"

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
	servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "k", "--lease=250s")).Exits(exitOK)
	for _, kind := range []string{"--keep=10m", "--shared", "--limit=2", "--also=a", "--also=a --atomic"} {
		lock(0, "", append(strings.Fields(kind), "k", "--conflict-exit-code=0", "--", "echo", "was run")...)
	}
	lock(255, "", "k", "-E", "255", "--", "true")
	lock(exitTimeout, "timed out", "k", "--", "true")
	lock(exitSetting, "0..255", "k", "-E", "256", "--", "true")
	lock(exitTimeout, "", "free", "-E0", "--", "sh", "-c", "exit 10")
	lock(exitTimeout, "enclosing", "free", "--", "ticketing", "lock", "free", "--wait=0s", "-E0", "--", "true")
	lock(exitTimeout, "lease", "short", "-E0", "--lease=5s", "--min-work-budget=5s", "--", "true")
	s.Kill()
	lock(exitNoSession, "could not connect", "k", "-E0", "--wait=1s", "--", "true")
	s = s.Restart()
	lock(exitNoSession, "paused after a crash", "free", "-E0", "--", "true")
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
