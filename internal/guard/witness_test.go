package guard

import (
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// startWitnessed runs a command under a lock on a terminal, in a script that then prints "next" and
// waits for a line. It returns the process of ticketing lock and both witnesses.
func startWitnessed(t *testing.T, s *servertest.Server, command string) (r *servertest.Job, lock int, witnesses []int) {
	r, _ = servertest.StartOnTerminal(t, s, `ticketing lock witnessed -- sh -c "$0"; echo "next $?"; read end`, command)
	r.Says(0, "ready\n")
	lock = readChildren(r.Cmd.Process.Pid)[0]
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
	return r, lock, witnesses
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
		return err == nil && !state.ended() && isWitness(pid)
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
	r.Says(0, "next 0\n")
}

func TestCtrlCSparesALockOnAnotherTerminal(t *testing.T) {
	t.Parallel()
	s, done := servertest.Start(t), filepath.Join(t.TempDir(), "done")
	r, _, _ := startWitnessed(t, s, awaitsFile(done))
	for _, input := range []string{"", " </dev/null"} {
		inScript(t, s, "sh", "ticketing lock k -- probe stays"+input, "ready")
	}
	writeFile(t, done, "")
	r.Says(0, "next 0\n")
}
