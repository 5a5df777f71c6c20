package main

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func TestLockGivesEachJobItsOwnSlot(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	lock := func(code int, args string, command ...string) (stdout, stderr string) {
		t.Helper()
		all := slices.Concat([]string{"lock", "--wait=0s"}, strings.Fields(args), []string{"--"}, command)
		return servertest.StartJob(t, servertest.ClientCommand(s, nil, all...)).Exits(code)
	}
	var slots []string
	for range 3 {
		for range 2 { // so that the next token has the last job's remainder
			lock(exitOK, "other", "true")
		}
		slot, _ := lock(exitOK, "gpu --slots=3 --keep=1h", "printenv", slotVariable)
		slots = append(slots, slot)
	}
	slices.Sort(slots)
	if want := []string{"0\n", "1\n", "2\n"}; !slices.Equal(slots, want) {
		t.Errorf("the jobs have the slots %q, want %q", slots, want)
	}
	lock(exitTimeout, "gpu --slots=3", "true")
	lock(exitTimeout, "gpu --slots=4", "true") // the smallest limit applies

	const nested = `[ "$(ticketing lock plain -- printenv TICKETING_SLOT)" = "$TICKETING_SLOT" ] && ticketing lock one --slots=1 -- printenv TICKETING_SLOT`
	if slot, _ := lock(exitOK, "many --slots=1024", "sh", "-c", nested); slot != "0\n" {
		t.Errorf("the only slot of a nested lock is %q, want 0", slot)
	}
	lock(1, "plain", "printenv", slotVariable)
	for _, flags := range []string{"--slots=0", "--slots=1025", "--slots=2 --limit=2", "--slots=2 --shared", "--slots=1 --also=b"} {
		if _, stderr := lock(exitSetting, "k "+flags, "true"); !strings.Contains(stderr, "--slots") {
			t.Errorf("with %s, stderr is %q, want it to name --slots", flags, stderr)
		}
	}
}

func TestLockRunsNothingWithoutASlot(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := servertest.StartCommand(t, servertest.Command(servertest.ReleasedProgram(t, "0.19.0")))
	stdout, stderr := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--slots=2", "--", "echo", "ran")).Exits(exitSetting)
	if want := "slots need a server of 0.20.0"; stdout != "" || !strings.Contains(stderr, want) {
		t.Errorf("stdout is %q and stderr %q, want nothing and %q", stdout, stderr, want)
	}
	servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--slots=1", "--", "true")).Exits(exitOK)
}

func TestLockTakesSeveralPermits(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	lock := func(code int, args string, command ...string) (stdout, stderr string) {
		t.Helper()
		all := slices.Concat([]string{"lock", "--wait=0s"}, strings.Fields(args), []string{"--"}, command)
		return servertest.StartJob(t, servertest.ClientCommand(s, nil, all...)).Exits(code)
	}
	if slots, _ := lock(exitOK, "gpu --slots=4 --permits=4", "printenv", slotVariable); slots != "0,1,2,3\n" {
		t.Errorf("the job has the slots %q, want all four in order", slots)
	}
	lock(exitOK, "gpu --slots=4 --permits=3 --keep=1h", "true")
	lock(exitTimeout, "gpu --slots=4 --permits=2", "true")
	lock(exitOK, "gpu --slots=4 --permits=1", "true")
	lock(exitOK, "plain --permits=1", "true")
	lock(exitOK, "db --limit=100 --permits=64", "true")
	lock(exitOK, "large --slots=64 --permits=2", "true")
	for _, flags := range []string{
		"--limit=2 --permits=0", "--limit=2 --permits=3", "--limit=100 --permits=65", "--permits=2", "--shared --permits=2",
		"--slots=65 --permits=2", "--limit=2 --permits=2 --also=b",
	} {
		if _, stderr := lock(exitSetting, "k "+flags, "true"); !strings.Contains(stderr, "--permits") {
			t.Errorf("with %s, stderr is %q, want it to name --permits", flags, stderr)
		}
	}
}

func TestAKilledLockFreesAllItsPermits(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	job := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "gpu", "--slots=8", "--permits=3", "--", "sh", "-c", "echo held; exec sleep 600"))
	job.AwaitStdout(0, "held")
	job.Signal(syscall.SIGKILL)
	s.AwaitMetric("ticketing_keys", 0)
}

func TestLockRunsNothingWithoutItsPermits(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := servertest.StartCommand(t, servertest.Command(servertest.ReleasedProgram(t, "0.21.0")))
	stdout, stderr := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--limit=2", "--permits=2", "--", "echo", "ran")).Exits(exitSetting)
	if want := "several permits need a server of 0.22.0"; stdout != "" || !strings.Contains(stderr, want) {
		t.Errorf("stdout is %q and stderr %q, want nothing and %q", stdout, stderr, want)
	}
}
