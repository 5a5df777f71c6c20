package guard

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/base/signals"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// withChild ends a script with a child in its process group. The child prints the first signal that it gets, and
// exits. Then the script exits 0.
const withChild = `; probe signals 1 0 & until wait; do :; done`

var reloadSignals = []syscall.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2}

// lockAsService is like lockUp, but lock has no terminal even if the tests run on one.
func lockAsService(t *testing.T, s *servertest.Server, args ...string) *servertest.Job {
	t.Helper()
	cmd := servertest.ClientCommand(s, nil, append([]string{"lock", "k"}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	r := servertest.StartJob(t, cmd)
	r.AwaitStdout(0, "ready\n")
	return r
}

// reload sends s, and wants it to reach CMD alone. SIGWINCH, which reaches the whole group, then ends the child.
func reload(t *testing.T, r *servertest.Job, s syscall.Signal, code int) {
	t.Helper()
	r.Signal(s)
	r.AwaitStdout(0, "handled\n")
	if strings.Contains(r.Out.String(), signals.Name(s)) {
		t.Fatalf("CMD's child has got %s, want it spared", signals.Name(s))
	}
	r.Signal(syscall.SIGWINCH)
	stdout, _ := r.Exits(code)
	if want := "ready\nhandled\nSIGWINCH\n"; stdout != want {
		t.Errorf("stdout is %q, want %q", stdout, want)
	}
}

func TestAReloadReachesCMDAlone(t *testing.T) {
	t.Parallel()
	const script = `trap "echo handled" HUP USR1 USR2` + withChild
	for name, before := range map[string]string{"one lock": "--", "nested locks": "-- ticketing lock inner --"} {
		for _, s := range reloadSignals {
			t.Run(name+", "+signals.Name(s), func(t *testing.T) {
				t.Parallel()
				r := lockAsService(t, servertest.Start(t), append(strings.Fields(before), "sh", "-c", script)...)
				reload(t, r, s, 0)
			})
		}
	}
}

// There, CMD's entry in /proc is not its pid.
func TestAReloadReachesCMDAloneUnderAnOuterProc(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	b := lockInSandbox(t, outerProc, `trap "echo handled" USR2; probe signals 1 0 &`, 1)
	need.Require(t, syscall.Kill(b.lock, syscall.SIGUSR2))
	b.AwaitStdout(0, "handled\n")
	need.Require(t, syscall.Kill(b.lock, syscall.SIGWINCH))
	b.AwaitStdout(0, "SIGWINCH\n") // the child prints only its first signal
}

// Such a program installs no handler.
func TestAReloadReachesCMDAloneIfItWaitsForTheSignal(t *testing.T) {
	t.Parallel()
	need.Tool(t, "python3")
	r := lockAsService(t, servertest.Start(t), "--", "python3", "-c", `
import signal, subprocess, threading
def serve():
    signal.sigwait([signal.SIGHUP])
    print("handled", flush=True)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
threading.Thread(target=serve).start()
subprocess.run(["probe", "signals", "1", "0"])`)
	reload(t, r, syscall.SIGHUP, 0)
}

// A job may also answer SIGHUP by stopping early, and lock cannot tell that from a reload.
func TestOnlySIGHUPPreventsTheKeepAfterAReload(t *testing.T) {
	t.Parallel()
	for s, code := range map[syscall.Signal]int{syscall.SIGHUP: exitSignal + int(syscall.SIGHUP), syscall.SIGUSR1: 0, syscall.SIGUSR2: 0} {
		t.Run(signals.Name(s), func(t *testing.T) {
			t.Parallel()
			server := servertest.Start(t)
			r := lockAsService(t, server, "--keep=10m", "--", "sh", "-c", `trap "echo handled" HUP USR1 USR2`+withChild)
			reload(t, r, s, code)
			wantLocked(t, server, code == 0, "k")
		})
	}
}

func TestOtherSignalsReachTheWholeGroup(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		trap    string
		signals []syscall.Signal
		dies    bool
	}{
		"handled":   {"trap : TERM INT QUIT ALRM", []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGALRM}, false},
		"ignored":   {`trap "" HUP USR1 USR2`, reloadSignals, false},
		"unhandled": {"trap : TERM", reloadSignals, true},
	} {
		for _, s := range c.signals {
			t.Run(name+" "+signals.Name(s), func(t *testing.T) {
				t.Parallel()
				count, code := "1", 0
				if c.dies { // SIGTERM follows, and may be printed first
					count, code = "2", exitSignal+int(s)
				}
				r := lockAsService(t, servertest.Start(t), "--", "sh", "-c", c.trap+strings.Replace(withChild, "1", count, 1))
				r.Signal(s)
				if stdout, _ := r.Exits(code); !strings.Contains(stdout, signals.Name(s)) {
					t.Errorf("the child has printed %q, want %s in it", stdout, signals.Name(s))
				}
			})
		}
	}
}

func TestSIGUSR1ReachesCMDAloneOnATerminal(t *testing.T) {
	t.Parallel()
	r, _ := servertest.StartOnTerminal(t, servertest.Start(t), `exec ticketing lock k -- sh -c "$0"`, `trap "echo handled" USR1`+withChild)
	r.AwaitStdout(0, "ready\n")
	r.Signal(syscall.SIGUSR1)
	r.AwaitStdout(0, "handled\n")
	r.Signal(syscall.SIGWINCH)
	r.AwaitStdout(0, "SIGWINCH\n")
	r.Exits(0)
}

func TestAClosedTerminalStopsTheChildOfACMDThatHandlesSIGHUP(t *testing.T) {
	t.Parallel()
	for name, line := range map[string]string{
		"as under ssh -tt":  `exec ticketing lock k -- sh -c "$0" "$1"`,
		"below a shell":     `ticketing lock k -- sh -c "$0" "$1"; :`,
		"in the background": `ticketing lock k -- sh -c "$0" "$1" </dev/null; :`,
		"nested locks":      `exec ticketing lock k -- ticketing lock inner -- sh -c "$0" "$1"`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := servertest.Start(t)
			log := t.TempDir() + "/log"
			awaitLog := func(want string) {
				t.Helper()
				var text []byte
				if !servertest.Until(func() bool { text, _ = os.ReadFile(log); return string(text) == want }) {
					t.Fatalf("the child has printed %q, want %q", text, want)
				}
			}
			const script = `exec >"$0"; trap : HUP; probe ends & until wait; do :; done` // it ignores the hangup's SIGCONT
			_, keyboard := servertest.StartOnTerminal(t, s, line, script, log)
			awaitLog("ready\n")
			keyboard.HangUp()
			awaitLog("ready\nSIGHUP\n")
			servertest.Until(func() bool { return !s.Holds("k") })
			wantLocked(t, s, false, "k", "inner")
		})
	}
}
