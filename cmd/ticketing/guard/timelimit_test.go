package guard

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const saysOverran = "CMD still runs after --max-runtime"

func TestTimeLimitReachesEachDescendantOnce(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	// The limit leaves the job as much time to get ready as shortLease does.
	d := startDeployment(t, s, "trap 'exit 0' TERM; ", "--max-runtime=10s", "--grace=1m", "--linger=0s", "--keep=200s", "-E0")
	d.allSay("SIGTERM")
	if !s.Holds("k") {
		t.Error("the key is free while descendants clean up")
	}
	d.send(syscall.SIGUSR1, d.descendants...)
	stdout, stderr := d.Exits(exitOverran)
	d.wantEach(stdout, "SIGTERM", 1)
	d.wantEach(stdout, "finished", 1)
	if s.Holds("k") || strings.Count(stderr, saysOverran) != 1 {
		t.Errorf("the key is held: %v; stderr %q", s.Holds("k"), stderr)
	}
}

// The job goes on starting workers in other process groups while the guard lists its descendants.
func TestTimeLimitReachesWorkersThatHaveJustStarted(t *testing.T) {
	t.Parallel()
	const job = `
		$SIG{TERM} = sub { $stop = 1 };
		for (1 .. 500) {
			last if $stop;
			unless (fork // die) {
				setpgrp;
				syswrite STDOUT, "started\n";
				sleep 1 until $stop;
				syswrite STDOUT, "stopped\n";
				exit;
			}
			select undef, undef, undef, 0.004;
		}
		1 while wait > 0;`
	cmd := servertest.ClientCommand(servertest.Start(t), nil, "lock", "k", "--max-runtime=2s", "--grace=20s", "--", need.Tool(t, "perl"), "-e", job)
	stdout, _ := servertest.StartJob(t, cmd).Exits(exitOverran)
	missed := strings.Count(stdout, "started") - strings.Count(stdout, "stopped")
	if missed > 1 { // one fork can follow the signal
		t.Errorf("%d workers got no SIGTERM", missed)
	}
}

// The job fills a pipe that nobody reads, so the guard cannot write its warning either.
func TestTimeLimitKillsAJobThatHangsOnStderr(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, "MAX_HOLD=1h")
	unread, stderr, err := os.Pipe()
	need.Require(t, err)
	defer unread.Close()
	defer stderr.Close()
	cmd := servertest.ClientCommand(s, nil, "lock", "k", "--max-runtime=2s", "--grace=1s", "--", "sh", "-c", "trap '' TERM; cat /dev/zero >&2")
	cmd.Stderr = stderr
	servertest.StartJob(t, cmd).Exits(exitOverran)
	if s.Holds("k") {
		t.Error("the key was not released")
	}
}

// Neither the wait for the key nor the time of lingering descendants counts.
func TestTimeLimitSparesACommandThatExitsInTime(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, "MAX_HOLD=1h")
	need.Require(t, servertest.ClientCommand(s, nil, "acquire", "k", "--lease=8s").Run())
	r := lockUp(t, s, []string{"--max-runtime=6s", "--linger=1h", "--keep=200s"}, "sh", "-c", "(sleep 7; echo finished) & echo ready")
	stdout, _ := r.Exits(0)
	if !strings.Contains(stdout, "finished") || !s.Holds("k") {
		t.Errorf("the key is kept: %v; stdout %q", s.Holds("k"), stdout)
	}
}

func TestTimeLimitAndALostLock(t *testing.T) {
	t.Parallel()
	t.Run("before the limit", func(t *testing.T) {
		t.Parallel()
		r := lockUp(t, servertest.Start(t, noRenewals), []string{"--max-runtime=1h", shortLease}, "probe", "stays")
		r.Exits(exitLeaseExpired)
	})
	t.Run("during the cleanup", func(t *testing.T) {
		t.Parallel()
		s := servertest.Start(t, "MAX_HOLD=1h")
		r := lockUp(t, s, []string{"--max-runtime=10s", "--grace=1m"}, "probe", "stubborn")
		r.AwaitStderr(saysOverran)
		servertest.Run(t, 0, "keys", "free", "k", "--admin-addr="+s.Admin)
		r.Exits(exitLeaseExpired)
	})
}

// CMD has exited 0 at the limit, and its child still cleans up. The guard must not take that for a success.
func TestTimeLimitKeepsNoKeyIfLockIsKilled(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r := lockUp(t, s, []string{"--max-runtime=10s", "--grace=1m", "--keep=200s"}, "sh", "-c",
		`trap "exit 0" TERM; (trap "" TERM; echo ready; while kill -0 $$; do sleep 0.1; done; echo orphaned; sleep 60) & wait`)
	r.AwaitStdout(0, "orphaned\n")
	r.Signal(syscall.SIGKILL)
	if !servertest.Until(func() bool { return !s.Holds("k") }) {
		t.Error("the key is kept")
	}
}

func TestTheGuardPlansForTheEarlierOfLimitAndLease(t *testing.T) {
	alarm, err := newAlarm()
	need.Require(t, err)
	defer alarm.close()
	limit := bootTime() + time.Hour
	w := watcher{alarm: alarm, runDeadline: limit, job: &startMessage{Job: Job{Grace: time.Minute, MaxRuntime: time.Hour}}}
	for expiry, want := range map[time.Duration]time.Duration{limit + time.Minute - 1: limit - 1, limit + time.Minute + 1: limit} {
		w.setExpiry(expiry)
		if w.nextStepAt != want {
			t.Errorf("with an expiry at %v, the first signal is due at %v, want %v", expiry, w.nextStepAt, want)
		}
	}
}
