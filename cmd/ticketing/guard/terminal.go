//go:build linux && !plainlock

package guard

import (
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// terminal is the controlling terminal, if there is one. Only its foreground process group may read from it
// and receives its signals. The command under the lock (CMD) has its own group, so it has to borrow the
// foreground from ticketing lock's group.
//
// If stdin, stdout and stderr are all terminals, CMD borrows it from the start. Otherwise ticketing lock may
// be part of a pipeline that needs the terminal, as in "ticketing lock k -- make | less". CMD then starts in
// the background, ticketing lock forwards the terminal's signals, and CMD is lent the foreground only when it
// is stopped by SIGTTIN or SIGTTOU.
//
// CMD cannot simply stay in ticketing lock's group, as under flock. The guard kills by group to catch a program
// that forks in a loop, which would hit the rest of the pipeline. And timeout(1) would leave that group, so that
// Ctrl-C no longer reaches it.
type terminal struct {
	fd        int // -1 means no terminal
	lockGroup int // process group of ticketing lock, which is the job that a shell sees
	borrower  int // the group that was lent the foreground; 0 means none
}

func openTerminal(lockPID int) *terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NOCTTY, 0)
	lockGroup, pgidErr := unix.Getpgid(lockPID)
	if err != nil || pgidErr != nil {
		fd = -1
	}
	return &terminal{fd: fd, lockGroup: lockGroup}
}

// foreground returns the foreground process group, or 0 without a terminal.
func (t *terminal) foreground() int {
	if t.fd < 0 {
		return 0
	}
	group, err := unix.IoctlGetUint32(t.fd, unix.TIOCGPGRP)
	if err != nil {
		return 0
	}
	return int(group)
}

// startsInForeground reports whether CMD should start in the foreground.
func (t *terminal) startsInForeground() bool {
	for _, file := range []int{0, 1, 2} {
		if _, err := unix.IoctlGetTermios(file, unix.TCGETS); err != nil {
			return false
		}
	}
	return t.foreground() == t.lockGroup
}

// lend makes group the borrower, and gives it the foreground if lockGroup has it.
func (t *terminal) lend(group int) {
	t.borrower = group
	if t.foreground() == t.lockGroup {
		t.setForeground(group)
	}
}

// lendAgain repeats the last lend, for when a shell has continued the job with fg.
func (t *terminal) lendAgain() {
	if t.borrower != 0 {
		t.lend(t.borrower)
	}
}

// takeBack undoes lend, unless a shell has moved the foreground meanwhile.
func (t *terminal) takeBack() {
	if t.borrower != 0 && t.foreground() == t.borrower {
		t.setForeground(t.lockGroup)
	}
}

// setForeground ignores SIGTTOU, which the ioctl would raise because this process is in the background. CMD
// was forked earlier, so it does not inherit that.
func (t *terminal) setForeground(group int) {
	signal.Ignore(syscall.SIGTTOU)
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group) // fails if the terminal is gone
}

// isOrphaned reports whether lockGroup is an orphaned process group (POSIX): no shell could continue it once
// it is stopped. A shell outside this PID namespace does not count, because its job cannot be stopped from inside.
func (t *terminal) isOrphaned() bool {
	view := readProcView()
	guard, _ := readProcess(view.self)
	member, err := readProcess(guard.parent) // ticketing lock, and then its ancestors in lockGroup
	for err == nil && view.pidOf(member.parent) != 0 {
		var parent processState
		if parent, err = readProcess(member.parent); err != nil || parent.session != member.session {
			break
		}
		if parent.group != member.group {
			return false
		}
		member = parent
	}
	return true
}
