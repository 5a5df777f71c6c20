package guard

import (
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// A mistake in a sandbox kills by pid, so these tests run in a PID namespace of their own.
// Each sandbox is the beginning of a command line.
const (
	ownProc   = "unshare --pid --kill-child --mount-proc "
	outerProc = "unshare --pid --kill-child "
	// Without CAP_SYS_PTRACE, and outside the exempt group, root sees what an ordinary user sees.
	hidingProc = `unshare --mount sh -c 'mount -t proc -o hidepid=2,gid=65534 proc /proc && exec "$@"' - ` +
		"setpriv --bounding-set=-sys_ptrace --inh-caps=-sys_ptrace "
)

// sandboxed is ticketing lock in a sandbox that outlives it. Its methods take and return the test's pids.
type sandboxed struct {
	*servertest.Job
	t           *testing.T
	server      *servertest.Server
	lock, guard int
}

const bystanders = 30

func needSandbox(t *testing.T, sandbox string) {
	t.Helper()
	if out, err := exec.Command("sh", "-c", sandbox+"true").CombinedOutput(); err != nil {
		need.Missing(t, "cannot make the sandbox: %s", out)
	}
}

// lockInSandbox runs script under the lock k, and returns when so many workers are ready. The script then exits
// with 5 at SIGUSR1. In a new PID namespace, the bystanders get the pids that the job will have outside.
// Each leads a group, so that a signal to a wrong group hits it too.
func lockInSandbox(t *testing.T, sandbox, script string, workers int) *sandboxed {
	t.Helper()
	needSandbox(t, sandbox)
	b := &sandboxed{t: t, server: servertest.Start(t, "MAX_HOLD=1h")}
	cmd := exec.Command("sh", "-c", "exec "+sandbox+`sh -c "$0" "$1" "$2" "$3"`, `
		read entry _ </proc/self/stat
		[ $entry = $$ ] || echo $((entry + $2 + 10)) >/proc/sys/kernel/ns_last_pid
		for _ in $(seq $2); do BYSTANDER=$1 setsid sleep 600 & done
		ticketing lock k --linger=0s --grace=1s -- env JOB="$1" sh -c "$0"
		echo "code $?"; wait`,
		script+"\ntrap 'exit 5' USR1; echo ready; while :; do sleep 0.05; done", t.Name(), strconv.Itoa(bystanders))
	cmd.Env = servertest.ClientCommand(b.server, []string{"SANDBOX=" + t.Name()}).Env
	b.Job = servertest.StartJob(t, cmd)
	t.Cleanup(func() { b.kill("SANDBOX") })
	for at, i := 0, 0; i <= workers; i++ {
		at = b.AwaitStdout(at, "ready\n")
	}
	for _, pid := range b.living("SANDBOX") {
		switch readName(pid) {
		case "ticketing":
			b.lock = pid
		case guardName:
			b.guard = pid
		}
	}
	if b.lock == 0 || b.guard == 0 {
		t.Fatalf("ticketing lock is %d, and its guard %d", b.lock, b.guard)
	}
	return b
}

func (b *sandboxed) living(role string) []int { return marked(b.t, role+"="+b.t.Name()) }

func (b *sandboxed) kill(role string) {
	for _, pid := range b.living(role) {
		syscall.Kill(pid, syscall.SIGKILL)
	}
}

// wantOnlyTheJobGone waits for the key, as the next job would.
func (b *sandboxed) wantOnlyTheJobGone() {
	b.t.Helper()
	servertest.Run(b.t, 0, "acquire", "k", "--wait=30s", "--addr="+b.server.Client)
	if left := b.living("JOB"); len(left) > 0 {
		b.t.Errorf("another client has the key, and %v live", left)
	}
	if n := len(b.living("BYSTANDER")); n != bystanders {
		b.t.Errorf("%d of %d bystanders live", n, bystanders)
	}
}

var jobEndings = []struct {
	name    string
	happens func(*sandboxed)
	code    string
}{
	{"the command exits", func(b *sandboxed) { syscall.Kill(b.lock, syscall.SIGUSR1) }, "code 5\n"},
	{"SIGTERM", func(b *sandboxed) { syscall.Kill(b.lock, syscall.SIGTERM) }, "code 143\n"},
	{"ticketing lock is killed", func(b *sandboxed) { syscall.Kill(b.lock, syscall.SIGKILL) }, "code 137\n"},
	{"the guard is killed", func(b *sandboxed) { syscall.Kill(b.guard, syscall.SIGKILL) }, "code 137\n"},
}

func TestLockStopsOnlyItsJobInASandbox(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	for _, c := range []struct{ name, sandbox, worker string }{
		{"own proc", ownProc, "probe hides"},
		{"outer proc", outerProc, "probe hides"},
		{"proc two levels up", outerProc + outerProc, "probe stubborn"},
		{"outer proc and an inner namespace", outerProc, "unshare --pid --fork probe stubborn"},
		{"hidepid", hidingProc, "probe hides"},
		{"outer proc with hidepid", hidingProc + outerProc, "probe stubborn"},
	} {
		for _, end := range jobEndings {
			t.Run(c.name+"/"+end.name, func(t *testing.T) {
				b := lockInSandbox(t, c.sandbox, "setsid "+c.worker+" & ("+c.worker+" &)", 2)
				end.happens(b)
				b.wantOnlyTheJobGone()
				b.AwaitStdout(0, end.code)
				if strings.Contains(b.Err.String(), "another user") {
					t.Error("lock blames another user")
				}
			})
		}
	}
}

// An outer /proc does not tell the pid of a process that it hides, and a covered /proc tells nothing.
func TestLockWaitsForWhatProcHides(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	for _, c := range []struct{ name, sandbox, script, says string }{
		{"outer proc with hidepid", hidingProc + outerProc, "setsid probe hides &", " of an outer PID namespace; "},
		{"covered proc", ownProc, "mount -t tmpfs none /proc; setsid sh -c 'echo ready; exec sleep 600' &", "unlisted children; "},
	} {
		for _, end := range jobEndings {
			t.Run(c.name+"/"+end.name, func(t *testing.T) {
				b := lockInSandbox(t, c.sandbox, c.script, 1)
				end.happens(b)
				b.AwaitStderr("cannot kill processes that /proc hides: ")
				b.AwaitStderr(c.says)
				if !b.server.Holds("k") || strings.Contains(b.Err.String(), "another user") {
					t.Error("the key is free, or lock blames another user")
				}
				b.kill("JOB")
				b.wantOnlyTheJobGone()
				b.AwaitStdout(0, end.code)
			})
		}
	}
	t.Run("the lock ends", func(t *testing.T) {
		b := lockInSandbox(t, hidingProc+outerProc, "setsid probe hides &", 1)
		servertest.Run(t, 0, "keys", "free", "k", "--admin-addr="+b.server.Admin)
		b.AwaitStderr("processes that /proc hides still run: pid ")
		b.kill("JOB")
		b.AwaitStdout(0, "code 15\n")
	})
	t.Run("the lock ends while an unlisted guard is stopped", func(t *testing.T) {
		b := lockInSandbox(t, ownProc, "mount -t tmpfs none /proc", 0)
		servertest.Pause(t, b.guard)
		servertest.Run(t, 0, "keys", "free", "k", "--admin-addr="+b.server.Admin)
		b.AwaitStdout(0, "code 15\n")
		b.wantOnlyTheJobGone()
	})
}

// A hidden parent's list of children is hidden too.
func TestLockFindsTheChildOfAHiddenProcess(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	b := lockInSandbox(t, hidingProc, "setsid sh -c 'sleep 600 & exec probe hides' &", 1)
	syscall.Kill(b.lock, syscall.SIGUSR1)
	b.AwaitStderr("sleep[")
	b.wantOnlyTheJobGone()
}

// The pids of another namespace mean other processes in this one.
func TestAnOuterProcTellsNamespacesApart(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	b := lockInSandbox(t, outerProc, "", 0)
	t.Run("sibling", func(t *testing.T) {
		sibling := lockInSandbox(t, outerProc, "", 0)
		view := procView{self: b.lock, depth: 1}
		if own, other := view.inNamespace(b.guard), view.inNamespace(sibling.guard); !own || other {
			t.Errorf("in lock's namespace: its guard %v, a sibling's %v", own, other)
		}
	})
}

func TestAnOrphanIsNotTakenForHidden(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	out, err := exec.Command("probe", "adopts").CombinedOutput()
	if err != nil {
		t.Fatalf("the probe that adopts orphans failed: %v\n%s", err, out)
	}
	if len(out) > 0 {
		t.Errorf("the probe printed %q, want nothing: it prints a line when it takes an orphan for a hidden process", out)
	}
}

func TestLockRefusesToRunWithoutProc(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	needSandbox(t, ownProc)
	s := servertest.Start(t)
	for _, inherited := range []string{"", "sleep 600 &"} {
		cmd := exec.Command("sh", "-c", ownProc+`sh -c "$0"`, "mount -t tmpfs none /proc; "+inherited+" exec ticketing lock k -- echo ran")
		cmd.Env = servertest.ClientCommand(s, nil).Env
		stdout, stderr := servertest.StartJob(t, cmd).Exits(1)
		if stdout != "" || !strings.Contains(stderr, "no such file or directory; lock needs a /proc") {
			t.Errorf("stdout %q, stderr %q", stdout, stderr)
		}
	}
}

func TestTerminalWithAnOuterProc(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	needSandbox(t, outerProc)
	need.Tool(t, "bash")
	need.Tool(t, "perl")
	s := servertest.Start(t)
	// timeout leads a group, which as process 1 has the number that means "all processes" to kill(2).
	for _, init := range []string{"", "timeout 600 "} {
		t.Run("Ctrl-Z with the shell outside", func(t *testing.T) {
			r, _ := servertest.StartOnTerminal(t, s, "set -m; "+outerProc+init+
				`ticketing lock k -- perl -MPOSIX -e '$SIG{TTOU} = "IGNORE"; tcsetpgrp(0, $$); kill TSTP => $$'; echo "code $?"`)
			r.AwaitStdout(0, "code 0\n")
		})
	}
	// inside runs a script in a new session, which takes the terminal over.
	inside := func(t *testing.T, script string) (*servertest.Job, *servertest.Keyboard) {
		r, keyboard := servertest.StartOnTerminal(t, s, "exec "+outerProc+`setsid --ctty sh -c "$0"`, script+`; echo "code $?"; read end`)
		r.AwaitStdout(0, "ready\n")
		return r, keyboard
	}
	if exec.Command("setpriv", "--reuid=65534", "true").Run() != nil {
		need.Missing(t, "only root can take a terminal over")
	}
	t.Run("Ctrl-Z with the shell inside", func(t *testing.T) {
		r, keyboard := inside(t, "set -m; ticketing lock stopped -- probe stays")
		keyboard.Type(ctrlZ)
		r.AwaitStdout(0, "code 147\n")
	})
	t.Run("Ctrl-C in nested locks", func(t *testing.T) {
		r, keyboard := inside(t, `trap : INT; bash -c 'ticketing lock k -- ticketing lock inner -- probe stays; echo next'`)
		keyboard.Type(ctrlC)
		r.AwaitStdout(0, "code 130\n")
	})
}
