package guard

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// marked returns the living processes with this entry in their environment.
func marked(t *testing.T, entry string) (all []int) {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		environ, _ := os.ReadFile(file) // a zombie has none
		if slices.ContainsFunc(bytes.Split(environ, []byte{0}), func(e []byte) bool { return string(e) == entry }) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			all = append(all, pid)
		}
	}
	return all
}

// guardOf returns the guard of a command under a lock.
func guardOf(t *testing.T, r *servertest.Job) int {
	t.Helper()
	for end := time.Now().Add(waitTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		all, err := filepath.Glob("/proc/[0-9]*/cmdline")
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range all {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			line, _ := os.ReadFile(file)
			if s, err := readProcess(pid); err == nil && s.parent == r.Cmd.Process.Pid && bytes.HasPrefix(line, []byte(guardName+"\x00")) {
				return pid
			}
		}
	}
	t.Fatal("there is no guard")
	return 0
}

// withoutWitness leaves out the witness that a guard has if the tests run on a terminal.
func withoutWitness(pids []int) []int { return slices.DeleteFunc(pids, isWitness) }

func awaitEndOfCommand(t *testing.T, guard int) {
	t.Helper()
	if !servertest.Until(func() bool { return len(readChildren(guard)) == 0 }) {
		t.Fatal("the command does not end")
	}
}

// long is a lease that does not end before the test is over.
const long = 250 * time.Second

// Whatever becomes of the processes that watch over a command, nothing of the
// command lives when the next client gets the key: neither a process with a
// session of its own nor one whose parent has ended.
func TestNothingOutlivesTheLock(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, noRenewals)
	const short = 20 * time.Second
	for _, c := range []struct {
		name    string
		lease   time.Duration
		happens func(t *testing.T, r *servertest.Job)
		code    int
	}{
		{"the lease expires", short, func(*testing.T, *servertest.Job) {}, exitLeaseExpired},
		{"the command ends", long, func(t *testing.T, r *servertest.Job) { r.Signal(syscall.SIGUSR1) }, 5},
		{"ticketing lock is killed", long, func(t *testing.T, r *servertest.Job) { r.Signal(syscall.SIGKILL) }, -1},
		{"ticketing lock is stopped", short, func(t *testing.T, r *servertest.Job) { r.Signal(syscall.SIGSTOP) }, exitLeaseExpired},
		{"the guard is killed", long, func(t *testing.T, r *servertest.Job) { syscall.Kill(guardOf(t, r), syscall.SIGKILL) }, exitSignal + int(syscall.SIGKILL)},
		{"the guard is stopped", short, func(t *testing.T, r *servertest.Job) { syscall.Kill(guardOf(t, r), syscall.SIGSTOP) }, exitLeaseExpired},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			for try := 1; ; try++ { // the machine may stall when a short lease expires
				left := outlives(t, s, fmt.Sprintf("%s-%d", strings.ReplaceAll(c.name, " ", "-"), try), c.lease, c.code, c.happens)
				if len(left) == 0 {
					return
				}
				if c.lease == long || try == 3 {
					t.Fatalf("another client has the key, and %v live", left)
				}
			}
		})
	}
}

// outlives runs a command under a lock, has something happen, and returns the processes of the
// command that live when the next client gets the key.
func outlives(t *testing.T, s *servertest.Server, name string, lease time.Duration, code int, happens func(*testing.T, *servertest.Job)) (left []int) {
	t.Helper()
	var key, mark string
	var r *servertest.Job
	for ; ; lease = min(2*lease, long) { // a busy machine may need half of a short one to get ready
		began := time.Now()
		key = fmt.Sprintf("%s-%v", name, lease)
		mark = fmt.Sprintf("MARK=%d/%s", os.Getpid(), key)
		r = servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", key, "--lease="+lease.String(), "--grace=1s", "--linger=0s", "--", "env", mark, "sh", "-c",
			`setsid probe stubborn & (probe stubborn &) ; trap "exit 5" USR1; echo ready; while :; do sleep 0.01; done`))
		at := r.AwaitStdout(0, "ready\n")
		at = r.AwaitStdout(at, "ready\n")
		r.AwaitStdout(at, "ready\n")
		if time.Since(began) < lease/2 || lease == long {
			break
		}
	}
	if n := len(marked(t, mark)); n < 3 {
		t.Fatalf("%d processes, want 3 and more", n)
	}
	happens(t, r)
	if err := servertest.ClientCommand(s, nil, "acquire", key, "--wait=100s").Run(); err != nil {
		t.Fatal(err)
	}
	left = marked(t, mark)
	r.Cmd.Process.Signal(syscall.SIGCONT)
	r.Exits(code)
	return left
}

// The key does not stay locked when ticketing lock is killed after its command has ended, and has
// not released the key yet. With --keep, it stays locked if the command has succeeded.
func TestLockIsKilledAfterItsCommand(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	for _, c := range []struct {
		keep, code string
		held       bool
	}{{"0s", "0", false}, {"200s", "1", false}, {"200s", "0", true}} {
		r := lockUp(t, s, []string{"--keep=" + c.keep}, "probe", "signals", "1", c.code)
		guard := guardOf(t, r)
		servertest.Pause(t, r.Cmd.Process.Pid)
		syscall.Kill(withoutWitness(readChildren(guard))[0], syscall.SIGUSR1)
		awaitEndOfCommand(t, guard)
		r.Signal(syscall.SIGKILL)
		if !servertest.Until(func() bool { p, err := readProcess(guard); return err != nil || p.isZombie() }) {
			t.Fatal("the guard does not end")
		}
		if held := s.Holds("k"); held != c.held {
			t.Errorf("--keep=%s, exit code %s: the key is held: %v", c.keep, c.code, held)
		}
	}
}

// However many signals a stopped guard has to be sent, ticketing lock ends the command in time.
func TestAStoppedGuardHoldsUpNothing(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("probe", "floods").CombinedOutput()
	if want := "true 0 <nil>\n"; err != nil || string(out) != want {
		t.Errorf("%v, %q; want %q", err, out, want)
	}
}

// forkLoop replaces its process again and again. So that it cannot fill the table of processes, it waits until
// all but its last 500 processes are reaped, and it ends after a minute.
const forkLoop = `
	while (time < $^T + 60) {
		if (@earlier == 500) {
			next if getpgrp($earlier[0]) == getpgrp;
			shift @earlier;
		}
		push @earlier, $$;
		exit if fork // 1;
	}`

// A program that replaces itself by another process all the time, and has left the
// command's group, is killed too.
func TestLockEndsWhatForksAndExits(t *testing.T) {
	t.Parallel()
	need.Tool(t, "perl") // a shell is too slow for this
	s := servertest.Start(t, noRenewals)
	mark := fmt.Sprintf("MARK=%d/forks", os.Getpid())
	t.Cleanup(func() {
		for i := 0; t.Failed() && i < 100; i++ {
			for _, pid := range marked(t, mark) {
				if p, err := readProcess(pid); err == nil {
					syscall.Kill(-p.group, syscall.SIGKILL)
				}
			}
		}
	})
	for lease := 4 * time.Second; ; lease *= 2 { // a busy machine may need longer to get ready, or be late at the end
		r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--lease="+lease.String(), "--grace=0s", "--", "env", mark, "sh", "-c",
			`setsid perl -e "$0"; echo ready; sleep 60`, forkLoop))
		ready := func() bool { return strings.Contains(r.Out.String(), "ready\n") }
		servertest.Until(func() bool {
			select {
			case <-r.Ended:
				return true
			default:
				return ready()
			}
		})
		next := servertest.ClientCommand(s, nil, "acquire", "k", "--wait=100s", "--lease=1s")
		if err := next.Run(); err != nil {
			t.Fatal(err)
		}
		left := marked(t, mark)
		r.Exits(exitLeaseExpired)
		if ready() && len(left) == 0 {
			return
		}
		if lease > 30*time.Second {
			t.Fatalf("ready: %v; another client has the key, and %v live", ready(), left)
		}
	}
}

// Signals that are not meant to end a process do not end the wait for the
// answer to a release.
func TestSignalsSpareTheRelease(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r := lockUp(t, s, nil, "probe", "signals", "1", "0")
	guard := guardOf(t, r)
	s.Signal(syscall.SIGSTOP)
	r.Signal(syscall.SIGUSR1)
	awaitEndOfCommand(t, guard) // then the release is sent
	for range 10 {
		for _, sig := range []syscall.Signal{syscall.SIGWINCH, syscall.SIGCONT, syscall.SIGTSTP} {
			r.Signal(sig)
		}
		time.Sleep(5 * time.Millisecond)
	}
	s.Signal(syscall.SIGCONT)
	// On a busy machine the server is stopped for so long that the release is sent twice.
	if _, stderr := r.Exits(0); stderr != "" && !strings.Contains(stderr, "is not confirmed") {
		t.Errorf("stderr %q", stderr)
	}
}

// A signal that is sent to every process there is, as systemd does it with a
// unit, reaches the command once.
func TestLockInAUnitPassesSignalsOnOnce(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r := lockUp(t, s, nil, "probe", "signals", "99", "0")
	guard := guardOf(t, r)
	children := withoutWitness(readChildren(guard))
	if len(children) != 1 {
		t.Fatalf("the guard has the children %v, want 1", children)
	}
	kill := func(s syscall.Signal, pids ...int) {
		t.Helper()
		for _, pid := range pids {
			if err := syscall.Kill(pid, s); err != nil {
				t.Fatal(err)
			}
		}
	}
	watchers := []int{r.Cmd.Process.Pid, guard}
	at := 0
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP} {
		// Stopped, both find the signal at once, however long this test waits for a CPU.
		servertest.Pause(t, watchers...)
		kill(sig, append(watchers, children...)...)
		kill(syscall.SIGCONT, watchers...)
		slices.Reverse(watchers)
		r.Signal(syscall.SIGUSR1) // alone
		at = r.AwaitStdout(at, "SIGUSR1\n")
	}
	if stdout := r.Out.String(); strings.Count(stdout, "SIGTERM") != 1 || strings.Count(stdout, "SIGHUP") != 1 {
		t.Errorf("stdout %q", stdout)
	}
}

// The guard holds a signal for as long as its own may take, and no longer.
func TestSignalsHeldByTheGuard(t *testing.T) {
	const s, other = syscall.SIGTERM, syscall.SIGHUP
	now := time.Now()
	ticks := func(p *signalFilter, n int) (passed []syscall.Signal) {
		for range n {
			passed = append(passed, p.tick()...)
		}
		return passed
	}
	for _, c := range []struct {
		name string
		run  func(p *signalFilter) []syscall.Signal
		want []syscall.Signal
	}{
		{"the guard gets it last", func(p *signalFilter) []syscall.Signal {
			p.addRelayed(other, now)
			p.addRelayed(s, now)
			early := ticks(p, holdTicks-1)
			p.addDirect(s, now)
			return append(early, ticks(p, 1)...)
		}, []syscall.Signal{other}},
		{"the guard gets it first", func(p *signalFilter) []syscall.Signal {
			p.addDirect(s, now)
			p.addRelayed(s, now.Add(duplicateWindow))
			p.addRelayed(other, now)
			return ticks(p, holdTicks)
		}, []syscall.Signal{other}},
		{"the guard got it from another sender", func(p *signalFilter) []syscall.Signal {
			p.addDirect(s, now)
			p.addRelayed(s, now.Add(duplicateWindow+1))
			return ticks(p, holdTicks)
		}, []syscall.Signal{s}},
		{"the guard does not get it", func(p *signalFilter) []syscall.Signal {
			p.addRelayed(s, now)
			p.addRelayed(s, now)
			return ticks(p, holdTicks)
		}, []syscall.Signal{s, s}},
	} {
		p := new(signalFilter)
		if got := c.run(p); !slices.Equal(got, c.want) {
			t.Errorf("%s: the command gets %v, want %v", c.name, got, c.want)
		}
		if p.ticks() != nil {
			t.Errorf("%s: the ticker runs, and nothing is held", c.name)
		}
	}
}

// Close to the end of a lease, exit code 0 says that the command had ended
// before: the release finds the key held.
func TestExitCodeAtTheEndOfTheLease(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, noRenewals)
	var wrong []string
	begun := time.Now()
	for try := 0; time.Since(begun) < waitTimeout; try++ { // the machine may stall when a command exits or its lease expires
		wrong = nil
		var all []*servertest.Job
		for i := range 20 {
			all = append(all, servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", fmt.Sprintf("k%d-%d", try, i), "--lease=2s", "--grace=0s", "--",
				"sleep", fmt.Sprint(1.7+float64(i)*0.02))))
		}
		for _, r := range all {
			<-r.Ended
			stderr := servertest.WithoutOutages(r.Err.String())
			switch code := r.Cmd.ProcessState.ExitCode(); {
			case code == 0 && stderr == "", code == exitLeaseExpired && strings.Contains(stderr, "the lease of "):
			default:
				wrong = append(wrong, fmt.Sprintf("%v: exit code %d, stderr %q", r.Cmd.Args, code, stderr))
			}
		}
		if wrong == nil {
			return
		}
	}
	t.Error(strings.Join(wrong, "\n"))
}

// Both ways to find the children of a process find the same.
func TestChildrenOfAProcess(t *testing.T) {
	t.Parallel()
	var want []int
	for range 3 {
		cmd := exec.Command("sleep", "60")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer cmd.Wait()
		defer cmd.Process.Kill()
		want = append(want, cmd.Process.Pid)
	}
	byParent, err := scanChildren()
	if err != nil {
		t.Fatal(err)
	}
	for name, got := range map[string][]int{"read": readChildren(os.Getpid()), "scan": byParent[os.Getpid()]} {
		for _, pid := range want {
			if !slices.Contains(got, pid) {
				t.Errorf("%s: %v, without %d", name, got, pid)
			}
		}
	}
}
