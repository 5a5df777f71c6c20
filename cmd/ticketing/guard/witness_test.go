package guard

import (
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// startWitnessed runs a command under a lock on a terminal, in a script that then prints "next" and
// waits for a line. It returns the process of ticketing lock and both witnesses.
func startWitnessed(t *testing.T, s *servertest.Server, command string) (r *servertest.Job, lock int, witnesses []int) {
	r, _ = servertest.StartOnTerminal(t, s, `ticketing lock witnessed -- sh -c "$0"; echo "next $?"; read end`, command)
	r.AwaitStdout(0, "ready\n")
	lock = readChildren(r.Cmd.Process.Pid)[0]
	return r, lock, awaitWitnesses(t, lock)
}

func awaitWitnesses(t *testing.T, lock int) (witnesses []int) {
	if !servertest.Until(func() bool { // a witness has its name only once it has run
		witnesses = nil
		for _, child := range readChildren(lock) {
			witnesses = append(append(witnesses, child), readChildren(child)...)
		}
		witnesses = slices.DeleteFunc(witnesses, func(pid int) bool { return !isWitness(pid) })
		return len(witnesses) == 2
	}) {
		t.Fatalf("the witnesses are %v, want two", witnesses)
	}
	return witnesses
}

// awaitsFile is a command that succeeds once the file exists.
func awaitsFile(path string) string {
	return "echo ready; until [ -e '" + path + "' ]; do sleep 0.1; done"
}

// A witness shares its parent's files, so one that lived on would hide the death of ticketing lock from the guard.
func TestWitnessesEndWithAKilledLock(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	_, lock, witnesses := startWitnessed(t, s, "exec probe stays")
	syscall.Kill(lock, syscall.SIGKILL)
	lives := func(pid int) bool {
		state, err := readProcess(pid)
		return err == nil && !state.isZombie() && isWitness(pid)
	}
	if !servertest.Until(func() bool { return !slices.ContainsFunc(witnesses, lives) && !s.Holds("witnessed") }) {
		t.Error("a witness lives on, or the key is still locked")
		for _, pid := range witnesses {
			if lives(pid) {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		}
	}
}

// SIGSTOP for a group and SIGCONT for one process leave a witness stopped.
func TestStoppedWitnessesDoNotHoldUpTheEnd(t *testing.T) {
	t.Parallel()
	done := filepath.Join(t.TempDir(), "done")
	r, _, witnesses := startWitnessed(t, servertest.Start(t), awaitsFile(done))
	servertest.Pause(t, witnesses...)
	writeFile(t, done, "")
	r.AwaitStdout(0, "next 0\n")
}

func TestCtrlCSparesALockOnAnotherTerminal(t *testing.T) {
	t.Parallel()
	s, done := servertest.Start(t), filepath.Join(t.TempDir(), "done")
	r, _, _ := startWitnessed(t, s, awaitsFile(done))
	for _, input := range []string{"", " </dev/null"} {
		inScript(t, s, "sh", "ticketing lock k -- probe stays"+input, "ready")
	}
	writeFile(t, done, "")
	r.AwaitStdout(0, "next 0\n")
}

// Under flock, an interactive shell moves to a group of its own, so Ctrl-C at its prompt reaches nobody else.
func TestCtrlCInAnInteractiveShellSparesTheScript(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	for _, shell := range []string{"bash --norc", "dash", "zsh -f"} {
		need.Tool(t, strings.Fields(shell)[0])
		for _, lock := range []string{"flock k", "ticketing lock k --"} {
			r, keyboard := servertest.StartOnTerminal(t, s, `trap 'echo interrupted' INT; cd "$0"; HOME=$0 `+lock+" "+shell+`; echo "next $?"; exec sleep 600`, t.TempDir())
			keyboard.Type("PS1=prompt$((1+1))\n")
			at := r.AwaitStdout(0, "prompt2")
			var witnesses []int
			if lock != "flock k" {
				witnesses = awaitWitnesses(t, readChildren(r.Cmd.Process.Pid)[0])
			}
			if !servertest.Until(func() bool { // a shell can miss Ctrl-C just after its prompt
				keyboard.Type(ctrlC)
				time.Sleep(100 * time.Millisecond)
				return strings.Count(r.Out.String()[at:], "prompt2") > 1 && len(slices.DeleteFunc(slices.Clone(witnesses), isGone)) < 2
			}) {
				t.Fatalf("%s %s: Ctrl-C was not noticed", lock, shell)
			}
			servertest.Until(func() bool { // a late Ctrl-C discards the line
				keyboard.Type("exit 0\n")
				time.Sleep(100 * time.Millisecond)
				return strings.Contains(r.Out.String(), "next ")
			})
			r.AwaitStdout(r.AwaitStdout(at, "next "), "\n")
			shown := r.Out.String()
			if strings.Contains(shown, "interrupted") {
				t.Errorf("%s %s: the script's SIGINT trap ran, want Ctrl-C to reach only the shell; the terminal shows:\n%s", lock, shell, shown)
			}
			if want := "next 0"; !strings.Contains(shown, want) {
				t.Errorf("%s %s: want the script to continue and print the exit code as %q; the terminal shows:\n%s", lock, shell, want, shown)
			}
		}
	}
}

func isGone(pid int) bool { return syscall.Kill(pid, 0) != nil }
