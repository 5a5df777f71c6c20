//go:build linux && !plainlock

package guard

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// sleepTick is how often the guard looks for orphaned sleeps after CMD has exited. It polls, because no event says
// that a process has become a sleep.
const sleepTick = 100 * time.Millisecond

// killIfOnlySleeps kills the guard's descendants if all are orphaned sleeps (workers.go), and reports whether they were.
//
// A walk of the descendants can miss a worker that forks and exits. So this reads only the guard's children, while none
// is reaped and their list can only grow. Any other process is then on the second list, if only as a zombie, or
// below a child that is not idle.
func (c *child) killIfOnlySleeps() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	view := readProcView()
	children := readChildren(view.self)
	if len(children) == 0 { // /proc may not list them
		return false
	}
	for _, entry := range children {
		if !isIdleSleep(view, entry) {
			return false
		}
	}
	if !slices.Equal(children, readChildren(view.self)) {
		return false
	}
	for _, entry := range children {
		if pid := view.pidOf(entry); pid != 0 {
			syscall.Kill(pid, syscall.SIGKILL) // a sleep inherits a script's trap "" TERM
		}
	}
	return true
}

// isIdleSleep reports whether a child of the guard is a sleep without children, and neither a daemon nor another user's.
func isIdleSleep(view procView, entry int) bool {
	pid := view.pidOf(entry)
	if pid == 0 || !runsSleep(entry) {
		return false
	}
	if !isInGuardsSession(pid) || isOfAnotherUser(entry) {
		return false
	}
	return len(readChildren(entry)) == 0 // this comes last, because a process can fork until it becomes a sleep
}

// runsSleep checks the first argument as well as the name. That of a script called sleep is its interpreter, and a
// zombie has none.
func runsSleep(entry int) bool {
	if readName(entry) != "sleep" { // first, because reading the arguments of a worker that hangs would block the guard
		return false
	}
	arguments, _ := os.ReadFile(procPath(entry, "cmdline"))
	program, rest, _ := strings.Cut(string(arguments), "\x00")
	isCoreutilsScript := strings.HasPrefix(rest, "--coreutils-prog-shebang=sleep\x00") // as in Red Hat's images
	return filepath.Base(program) == "sleep" || isCoreutilsScript
}

func isInGuardsSession(pid int) bool {
	own, _ := unix.Getsid(0)
	session, err := unix.Getsid(pid)
	return err == nil && session == own
}
