package guard

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// places are where the descendants of a deployment are: see the probe "tells".
var places = []string{"same-group", "own-group", "own-session"}

// deployment is a lock around a shell script that waits for one descendant in each place.
type deployment struct {
	*servertest.Job
	t                  *testing.T
	lock, guard, shell int
	descendants        []int
}

func startDeployment(t *testing.T, s *servertest.Server, before string, flags ...string) *deployment {
	t.Helper()
	script := before + "for place in " + strings.Join(places, " ") + "; do probe tells $place & done; echo ready; wait"
	d := &deployment{Job: lockUp(t, s, flags, "sh", "-c", script), t: t}
	d.allSay("listens")
	d.lock, d.guard = d.Cmd.Process.Pid, guardOf(t, d.Job)
	d.shell = withoutWitness(readChildren(d.guard))[0]
	d.descendants = readChildren(d.shell)
	return d
}

func (d *deployment) allSay(what string) {
	d.t.Helper()
	for _, place := range places {
		d.AwaitStdout(0, place+" "+what+"\n")
	}
}

func (d *deployment) send(s syscall.Signal, pids ...int) {
	d.t.Helper()
	for _, pid := range pids {
		if err := syscall.Kill(pid, s); err != nil {
			d.t.Fatal(err)
		}
	}
}

// stopUnit signals every process. The watchers are paused meanwhile, so that they find their
// signals and the shell's death at once, however long this test waits for a CPU.
func (d *deployment) stopUnit() {
	servertest.Pause(d.t, d.lock, d.guard)
	d.send(syscall.SIGTERM, append(d.descendants, d.shell, d.guard, d.lock)...)
	d.send(syscall.SIGCONT, d.lock, d.guard)
}

func (d *deployment) wantEach(stdout, what string, times int) {
	d.t.Helper()
	for _, place := range places {
		if got := strings.Count(stdout, place+" "+what+"\n"); got != times {
			d.t.Errorf("%s says %s %d times, want %d", place, what, got, times)
		}
	}
}

func TestSIGTERMReachesEachDescendantOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before string
		stop   func(*deployment)
		times  int
	}{
		"to lock":     {"", func(d *deployment) { d.Signal(syscall.SIGTERM) }, 1},
		"to the unit": {"", (*deployment).stopUnit, 1},
		"to lock, and the shell cleans up first": {
			`trap 'sleep 0.3; trap - TERM; kill $$' TERM; `, func(d *deployment) { d.Signal(syscall.SIGTERM) }, 1,
		},
		"to lock, and descendants are stopped": {"", func(d *deployment) {
			servertest.Pause(d.t, d.descendants...)
			d.Signal(syscall.SIGTERM)
		}, 1},
		"to lock twice": {"", func(d *deployment) {
			d.Signal(syscall.SIGTERM)
			d.allSay("SIGTERM")
			d.Signal(syscall.SIGTERM)
			servertest.Until(func() bool { return strings.Count(d.Out.String(), "SIGTERM") >= 2*len(places) })
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t)
			d := startDeployment(t, s, c.before, "--linger=1h", "--grace=0s")
			c.stop(d)
			d.allSay("SIGTERM")
			if !s.Holds("k") {
				t.Error("the key is free while descendants work")
			}
			d.Signal(syscall.SIGUSR1) // this signal is forwarded after any SIGTERM that the guard holds
			stdout, _ := d.Exits(exitSignal + int(syscall.SIGTERM))
			d.wantEach(stdout, "SIGTERM", c.times)
			d.wantEach(stdout, "finished", 1)
			if s.Holds("k") {
				t.Error("the key was not released")
			}
		})
	}
}

// A sender signals processes one by one, so CMD can die before its watchers get the signal.
func TestSIGTERMReachesCMDFirst(t *testing.T) {
	t.Parallel()
	for name, targets := range map[string]func(*deployment) (first, then []int){
		"the unit": func(d *deployment) (first, then []int) {
			return append(d.descendants, d.shell), []int{d.guard, d.lock}
		},
		"pkill -f": func(d *deployment) (first, then []int) { return []int{d.shell}, []int{d.lock} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servertest.Conclusive(t, func() bool {
				d := startDeployment(t, servertest.Start(t), "", "--linger=1h", "--grace=5m")
				first, then := targets(d)
				d.send(syscall.SIGTERM, first...)
				servertest.Until(func() bool { return syscall.Kill(d.shell, 0) != nil })
				d.send(syscall.SIGTERM, then...)
				d.allSay("SIGTERM")
				d.Signal(syscall.SIGUSR1)
				stdout, stderr := d.Exits(exitSignal + int(syscall.SIGTERM))
				if strings.Contains(stderr, "a signal killed CMD") {
					t.Log("the guard has not waited for the second half of the signals")
					return false
				}
				d.wantEach(stdout, "SIGTERM", 1)
				return true
			})
		})
	}
}

// The descendants never finish by themselves, so each case ends only if lock terminates them.
func TestDescendantsAreTerminated(t *testing.T) {
	t.Parallel()
	const killed = "a signal killed CMD"
	for name, c := range map[string]struct {
		linger string
		stop   func(*deployment, *servertest.Server)
		diesOf syscall.Signal
		why    string
	}{
		"SIGTERM to CMD alone": {"1h", func(d *deployment, _ *servertest.Server) { d.send(syscall.SIGTERM, d.shell) }, syscall.SIGTERM, killed},
		"SIGHUP":               {"1h", func(d *deployment, _ *servertest.Server) { d.Signal(syscall.SIGHUP) }, syscall.SIGHUP, killed},
		"SIGINT":               {"1h", func(d *deployment, _ *servertest.Server) { d.Signal(syscall.SIGINT) }, syscall.SIGINT, killed},
		"--linger is 0":        {"0s", func(d *deployment, _ *servertest.Server) { d.Signal(syscall.SIGTERM) }, syscall.SIGTERM, killed},
		"--linger is over": {
			"200ms", func(d *deployment, _ *servertest.Server) { d.Signal(syscall.SIGTERM) }, syscall.SIGTERM, "--linger gives them more time",
		},
		"the lock is lost during --linger": {"1h", func(d *deployment, s *servertest.Server) {
			d.Signal(syscall.SIGTERM)
			d.allSay("SIGTERM")
			token, _, _ := strings.Cut(d.Out.String(), "\n")
			servertest.Release(d.t, s, nil, "k", token)
		}, syscall.SIGTERM, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servertest.Conclusive(t, func() bool {
				s := servertest.Start(t, "MAX_HOLD=1h")
				d := startDeployment(t, s, "echo $TICKETING_TOKEN; ", "--linger="+c.linger, "--grace=0s", "--lease=20s")
				c.stop(d, s)
				d.AwaitExit()
				if strings.Contains(d.Err.String(), guardIsLate) { // on a busy machine it may be late
					return false
				}
				if _, stderr := d.Exits(exitSignal + int(c.diesOf)); !strings.Contains(stderr, "terminating processes") || !strings.Contains(stderr, c.why) {
					t.Errorf("stderr %q, want %q", stderr, c.why)
				}
				return true
			})
		})
	}
}

// Jenkins and GitLab signal the guard of a waiting lock first, and lock itself only seconds later.
func TestASignalReachesTheGuardOfAWaiter(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		wrapper string
		signal  syscall.Signal
		code    int
	}{
		"SIGTERM":            {"env", syscall.SIGTERM, exitSignal + int(syscall.SIGTERM)},
		"SIGHUP":             {"env", syscall.SIGHUP, exitSignal + int(syscall.SIGHUP)},
		"SIGHUP under nohup": {"nohup", syscall.SIGHUP, 0},
		"SIGWINCH":           {"env", syscall.SIGWINCH, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t, "MAX_HOLD=1h")
			holder := lockUp(t, s, nil, "probe", "finishes")
			cmd := exec.Command(c.wrapper, "ticketing", "lock", "k", "--wait=190s", "--keep=200s", "--", "echo", "started")
			cmd.Env = servertest.ClientCommand(s, nil).Env
			waiter := servertest.StartJob(t, cmd)
			s.AwaitMetric("ticketing_waiters", 1)
			guard := guardOf(t, waiter)
			// Go has no handler for SIGTSTP until the guard asks for it, which it does after the terminating signals.
			servertest.Until(func() bool { return readSignalSet(guard, "SigCgt").has(syscall.SIGTSTP) })
			need.Require(t, syscall.Kill(guard, c.signal))
			holder.Signal(syscall.SIGTERM)
			stdout, _ := waiter.Exits(c.code)
			runs := c.code == 0
			if (stdout != "") != runs || s.Holds("k") != runs {
				t.Errorf("the key is kept: %v; stdout %q", s.Holds("k"), stdout)
			}
		})
	}
}
