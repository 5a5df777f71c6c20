package main

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/internal/config/setting"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// A command may take longer than its lease, if the server allows it. No other client
// gets one of its keys meanwhile, and the first one that waits gets it afterwards.
func TestLockForAsLongAsTheCommandTakes(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h"})
	path := t.TempDir() + "/done"
	job := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--also=l", "--lease=18s", "--grace=0s", "--", "sh", "-c", `echo ready; sleep 25; echo done > "$0"`, path))
	job.AwaitStdout(0, "ready\n")
	var next []*servertest.Job
	for _, key := range []string{"k", "l"} {
		next = append(next, servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", key, "--wait=60s", "--", "cat", path)))
	}
	if _, stderr := job.Exits(0); stderr != "" {
		t.Errorf("stderr %q", stderr)
	}
	for _, r := range next {
		if stdout, _ := r.Exits(0); stdout != "done\n" {
			t.Errorf("the next command found %q", stdout)
		}
	}
}

// An operator frees the key of a command. The guard ends the command, and has the time for it.
func TestLockOfAKeyThatIsFreed(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h"})
	servertest.Program(t) // else Run builds it, which can take longer than the command lives
	for begun := time.Now(); time.Since(begun) < servertest.Timeout; {
		job := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--lease=6s", "--", "sh", "-c", "echo ready; sleep 60"))
		job.AwaitStdout(0, "ready\n")
		servertest.Run(t, 0, "keys", "free", "k", "--admin-addr="+s.Admin)
		if _, stderr := job.Exits(exitLeaseExpired); !strings.Contains(stderr, "does not answer") { // on a busy machine it may be late
			return
		}
	}
	t.Error("the guard is always late")
}

// The server crashes and is started again. The command goes on, and no other client gets its key.
func TestLockSurvivesACrashOfTheServer(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=1h", "STATE_DIR=" + servertest.StateDir(t)})
	path := t.TempDir() + "/done"
	job := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--lease=20s", "--grace=0s", "--", "sh", "-c", `echo ready; sleep 25; echo done > "$0"`, path))
	job.AwaitStdout(0, "ready\n")
	s.Signal(syscall.SIGKILL)
	s.Exits(-1)
	s = s.Restart()
	next := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--wait=200s", "--", "cat", path))
	job.Exits(0)
	if stdout, _ := next.Exits(0); stdout != "done\n" {
		t.Errorf("the next command found %q", stdout)
	}
}

// MAX_HOLD ends a command in time, and so does ticketing lock when it is stopped and
// extends nothing.
func TestLockWhenExtensionsEnd(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"MAX_HOLD=20s"})
	all := map[string]*servertest.Job{}
	for _, key := range []string{"limit", "stopped"} {
		all[key] = servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", key, "--lease=15s", "--", "sh", "-c", "echo ready; sleep 60"))
		all[key].AwaitStdout(0, "ready\n")
	}
	all["stopped"].Signal(syscall.SIGSTOP)
	for key, r := range all {
		if err := servertest.ClientCommand(s, nil, "acquire", key, "--wait=60s").Run(); err != nil {
			t.Fatal(err)
		}
		if key == "stopped" { // the other one may have ended
			r.Signal(syscall.SIGCONT)
		}
		if _, stderr := r.Exits(exitLeaseExpired); !strings.Contains(stderr, "the lease of ") || key == "limit" && !strings.Contains(stderr, "MAX_HOLD") {
			t.Errorf("%s: stderr %q", key, stderr)
		}
	}
}

// Without MAX_HOLD stderr says to a command that takes long how long it may take, unless
// --lease says it. A short command gets no warning.
func TestLockSaysHowLongACommandMayTake(t *testing.T) {
	t.Parallel()
	const warning = "ticketing: the server's MAX_HOLD is 0: this command will be terminated after 250 s\n"
	s := start(t, nil, "--max-hold=0s")
	run := func(args ...string) *servertest.Job {
		cmd := servertest.ClientCommand(s, nil, append([]string{"lock"}, args...)...)
		cmd.Env = slices.DeleteFunc(cmd.Env, func(entry string) bool { return entry == servertest.GivenLease })
		return servertest.StartJob(t, cmd)
	}
	if _, stderr := run("short", "--", "true").Exits(0); stderr != "" {
		t.Errorf("a short command: stderr %q", stderr)
	}
	told, known := run("long", "--", "sleep", "60"), run("known", "--lease=250s", "--", "sleep", "60")
	told.AwaitStderr(warning)
	for want, r := range map[string]*servertest.Job{warning: told, "": known} {
		r.Signal(syscall.SIGTERM)
		if _, stderr := r.Exits(exitSignal + int(syscall.SIGTERM)); stderr != want {
			t.Errorf("stderr %q, want %q", stderr, want)
		}
	}
}

// Two hosts run a job once: the one whose clock is late finds the key locked, also after
// the job has ended. After a failure the other one tries.
func TestLockKeep(t *testing.T) {
	t.Parallel()
	servertest.Conclusive(t, func() bool {
		s := start(t, nil)
		path := t.TempDir() + "/runs"
		host := func(key, script string, environ ...string) *servertest.Job {
			return servertest.StartJob(t, servertest.ClientCommand(s, environ, "lock", key, "--lease=250s", "--keep=9s", "--", "sh", "-c", "echo ready; "+script, path))
		}
		begun := time.Now()
		first := host("ok", `echo ran >> "$0"`)
		first.AwaitStdout(0, "ready\n")
		late := host("ok", `echo ran again >> "$0"`)
		<-late.Ended // any error will do: a busy server answers too late
		if time.Since(begun) >= 9*time.Second {
			return false
		}
		first.Exits(0)
		if err := servertest.ClientCommand(s, nil, "acquire", "ok", "--wait=60s").Run(); err != nil {
			t.Fatal(err)
		}
		if kept := time.Since(begun); kept < 9*time.Second {
			t.Errorf("the key was free after %v, want 9s", kept)
		}

		failing := host("fails", "exit 3")
		failing.AwaitStdout(0, "ready\n")
		second := host("fails", `echo tried >> "$0"`, "TICKETING_WAIT=8s")
		failing.Exits(3)
		second.Exits(0)
		if out, err := os.ReadFile(path); string(out) != "ran\ntried\n" {
			t.Errorf("the jobs wrote %q (read error: %v), want %q", out, err, "ran\ntried\n")
		}
		return true
	})
}

// The wait is much shorter than --keep, which does not change the lease.
func TestLockKeepDefaults(t *testing.T) {
	for _, tc := range []struct{ keep, lease, wantWait, wantLease time.Duration }{
		{0, 0, 30 * time.Second, 250 * time.Second},
		{0, 10 * time.Second, 30 * time.Second, 10 * time.Second},
		{60 * time.Second, 10 * time.Second, 20 * time.Second, 10 * time.Second},
		{20 * time.Second, 30 * time.Second, 6 * time.Second, 30 * time.Second},
		{time.Hour, 10 * time.Second, 30 * time.Second, 10 * time.Second},
	} {
		c := lockCmd{Keep: setting.Span(tc.keep)}
		c.Lease = setting.OptionalSeconds{Given: tc.lease != 0, Value: setting.Seconds(tc.lease)}
		err := c.resolveKeep()
		if wait, lease := time.Duration(c.Wait.Value), time.Duration(c.Lease.Value); err != nil || wait != tc.wantWait || lease != tc.wantLease {
			t.Errorf("%+v: wait %v, lease %v, %v", tc, wait, lease, err)
		}
	}
}

// The lease is how long a dead host blocks the key.
func TestLockAsksForItsLeaseWhateverItKeeps(t *testing.T) {
	t.Parallel()
	s := newPeer(t, nil, scripted.Honest())
	cmd := servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--keep=10m", "--lease=100s", "--wait=0s", "--", "true")
	servertest.StartJob(t, cmd).Exits(exitOK)
	if lease := s.Frames()[0].Lease; lease != 100 {
		t.Errorf("the acquire asks for %d s, want 100 s", lease)
	}
}

func TestLockFailsIfTheKeyIsNotKept(t *testing.T) {
	t.Parallel()
	s := newPeer(t, nil, scripted.Silent())
	s.Script(scripted.Honest()) // the acquire
	r := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr}, "lock", "k", "--keep=10m", "--lease=20s", "--", "true"))
	if _, stderr := r.Exits(exitIndeterminate); !strings.Contains(stderr, "may not stay locked") {
		t.Errorf("stderr %q", stderr)
	}
}

// What --keep cannot do is a bad setting, and nothing is run.
func TestLockKeepErrors(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]struct {
		most  string
		flags []string
	}{
		`TICKETING_WAIT (--wait) is "10s": must be less than --keep, 10s, or a waiting host would run the job again`:   {"0s", []string{"--keep=10s", "--wait=10s"}},
		`TICKETING_WAIT (--wait) is "9.5s": must be less than --keep, 9.5s, or a waiting host would run the job again`: {"0s", []string{"--keep=9.5s", "--wait=9.5s"}},
		`TICKETING_KEEP (--keep) is "10s": must be at most 0s, the server's MAX_HOLD`:                                  {"0s", []string{"--keep=10s"}},
		`TICKETING_KEEP (--keep) is "10m0s": must be at most 5m0s, the server's MAX_HOLD`:                              {"5m", []string{"--keep=10m"}},
	} {
		s := start(t, []string{"MAX_HOLD=" + c.most})
		args := append([]string{"lock", "k"}, c.flags...)
		r := servertest.StartJob(t, servertest.ClientCommand(s, nil, append(args, "--", "echo", "was run")...))
		if stdout, stderr := r.Exits(exitSetting); stdout != "" || stderr != "ticketing: "+want+"\n" {
			t.Errorf("%v: stdout %q, stderr %q", c, stdout, stderr)
		}
		if s.Holds("k") {
			t.Error("the key was not released")
		}
	}
}
