package guard

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// shortLease is long enough for a command to get ready in half of it, however
// slow this machine is. The tests begin everything that is to wait for it, and
// then wait.
const shortLease = "--lease=20s"

// The command ends before its lease does, and so does everything that it has
// started: exits waits for all that have its stdout. SIGCONT follows SIGTERM, and
// two signals may arrive in either order: the probes look at SIGTERM alone.
func TestLeaseEndsTheCommand(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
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
	var wrong []string
	for begun := time.Now(); time.Since(begun) < waitTimeout; { // a stalled machine leaves no time between SIGTERM and SIGKILL
		wrong = nil
		var all []*servertest.Job
		for _, c := range cases {
			args := []string{"lock", c.name, shortLease, "--grace=" + c.grace, "--"}
			args[1] = strings.ReplaceAll(c.name, " ", "-")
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
				wrong = append(wrong, fmt.Sprintf("%s: stdout %q, stderr %q", c.name, stdout, stderr))
			}
		}
		if wrong == nil {
			return
		}
	}
	t.Error(strings.Join(wrong, "\n"))
}

// guardIsLate is what ticketing lock says when it has killed the command itself.
const guardIsLate = guardName + " does not answer: it is killed, and CMD with it\n"

// Without a grace time the guard kills the command just before the lease ends. It has a
// fraction of a second for that, which a busy machine may need for something else.
func TestLeaseWithoutAGraceTime(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := servertest.Start(t)
	for begun := time.Now(); time.Since(begun) < waitTimeout; {
		r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--lease=5s", "--grace=0s", "--", "probe", "stubborn"))
		_, stderr := r.Exits(exitLeaseExpired)
		if stderr == `ticketing: the lease of "k" is expiring and CMD still runs: it gets SIGKILL`+"\n" {
			return
		}
		if !strings.HasSuffix(stderr, guardIsLate) {
			t.Fatalf("stderr %q", stderr)
		}
	}
	t.Fatal("the guard is always late")
}
