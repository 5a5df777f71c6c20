package guard

import (
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// shortLease is long enough for a command to get ready in half of it, however
// slow this machine is. The tests begin everything that is to wait for it, and
// then wait.
const shortLease = "--lease=20s"

// noRenewals makes a server refuse every extension, so that a first lease ends.
const noRenewals = "MAX_HOLD=0s"

// The command ends before its lease does, and so does everything that it has
// started: exits waits for all that have its stdout. SIGCONT follows SIGTERM, and
// two signals may arrive in either order: the probes look at SIGTERM alone.
func TestLeaseEndsTheCommand(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, noRenewals)
	const long, short = "5m0s", "5s"
	cases := []struct {
		name    string
		grace   string
		command []string
		out     string // behind "ready\n"
	}{
		{"it does as told", long, []string{"probe", "ends"}, "SIGTERM\n"},
		{"it exits in its own way", long, []string{"sh", "-c", `trap "echo done; exit 3" TERM; echo ready; while :; do sleep 60; done`}, "done\n"},
		{"it is stopped", long, []string{"sh", "-c", `echo ready; kill -STOP $$; sleep 60`}, ""},
		{"it ignores SIGTERM", short, []string{"probe", "stubborn"}, ""},
		{"it ignores SIGTERM and its child does not", short, []string{"sh", "-c", `trap "" TERM; probe ends & wait; sleep 60`}, "SIGTERM\n"},
		{"its child takes longer", long, []string{"probe", "forks", "finishes"}, "finished\n"},
		{"its child ignores SIGTERM", short, []string{"probe", "forks", "stubborn"}, ""},
	}
	var all []*servertest.Job
	for _, c := range cases {
		args := []string{"lock", strings.ReplaceAll(c.name, " ", "-"), shortLease, "--grace=" + c.grace, "--"}
		r := servertest.StartJob(t, servertest.ClientCommand(s, nil, slices.Concat(args, c.command)...))
		r.AwaitStdout(0, "ready\n")
		all = append(all, r)
	}
	for i, c := range cases {
		stdout, stderr := all[i].Exits(exitLeaseExpired)
		// On a busy machine ticketing lock may be the one that kills it.
		if !strings.HasPrefix(stdout, "ready\n"+c.out) ||
			!strings.Contains(stderr, " and CMD still runs: it gets SIGTERM now, and SIGKILL at expiry\n") ||
			strings.Count(stderr, "ticketing: ") != 1+strings.Count(stderr, guardIsLate) {
			t.Errorf("%s: stdout %q, stderr %q", c.name, stdout, stderr)
		}
	}
}

// guardIsLate is what ticketing lock says when it has killed the command itself.
const guardIsLate = guardName + " does not answer: it is killed, and CMD with it\n"

// Without a grace time the guard kills the command just before the lease ends. It has a
// fraction of a second for that, which a busy machine may need for something else: then ticketing lock kills it.
func TestLeaseWithoutAGraceTime(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := servertest.Start(t, noRenewals)
	begun := time.Now()
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--lease=5s", "--grace=0s", "--", "probe", "stubborn"))
	_, stderr := r.Exits(exitLeaseExpired)
	if stderr != `ticketing: the lease of "k" is expiring and CMD still runs: it gets SIGKILL`+"\n" && !strings.HasSuffix(stderr, guardIsLate) {
		t.Errorf("stderr %q", stderr)
	}
	if took := time.Since(begun); took < 4400*time.Millisecond {
		t.Errorf("the command was killed after only %v", took)
	}
}

// While ticketing lock is stopped, it cannot stand in for the guard, however late that is.
func TestTheGuardKillsWithoutAGraceTime(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := servertest.Start(t, noRenewals)
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", shortLease, "--grace=0s", "--",
		"sh", "-c", `trap "" TERM; echo ready; exec sleep 600`))
	r.AwaitStdout(0, "ready\n")
	guard := guardOf(t, r)
	r.Signal(syscall.SIGSTOP)
	r.AwaitStderr(" and CMD still runs: it gets SIGKILL\n")
	awaitEndOfCommand(t, guard)
	r.Signal(syscall.SIGCONT)
	r.Exits(exitLeaseExpired)
}

// The guard plans its first signal in time, whether or not the machine then lets it run.
func TestTheGuardPlansAheadOfTheExpiry(t *testing.T) {
	alarm, err := newAlarm()
	if err != nil {
		t.Fatal(err)
	}
	defer alarm.close()
	expiry := bootTime() + time.Hour
	for grace, ahead := range map[time.Duration]time.Duration{0: time.Second, time.Minute: time.Minute} {
		w := watcher{alarm: alarm, job: &startMessage{Job: Job{Grace: grace, KillMargin: time.Second}}}
		w.setExpiry(expiry)
		if got := expiry - w.nextStepAt; got != ahead {
			t.Errorf("with a grace time of %v: %v before the expiry, want %v", grace, got, ahead)
		}
	}
}

// Each worker's parent dies of the SIGTERM, so the workers move to the guard while it signals them.
func TestExpiryReachesWorkersWhoseParentsExit(t *testing.T) {
	t.Parallel()
	const workers = 40
	const worker = `trap "echo SIGTERM; exit" TERM; sleep 60 & echo ready; wait; sleep 60 & wait`
	r := lockUp(t, servertest.Start(t, noRenewals), []string{shortLease}, "sh", "-c",
		`trap wait TERM; for i in $(seq $1); do (trap "sleep 0.00$((i % 10)); exit" TERM; setsid sh -c "$0" & wait) & done; wait`, worker, strconv.Itoa(workers))
	stdout, _ := r.Exits(exitLeaseExpired)
	if got := strings.Count(stdout, "SIGTERM\n"); got != workers {
		t.Errorf("%d of %d workers got SIGTERM", got, workers)
	}
}
