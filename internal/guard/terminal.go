//go:build linux && !plainlock

package guard

import (
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// terminal is the one that controls this process, if any. The command under a
// lock is in a process group of its own, and only one group may read from the
// terminal and gets its signals: the one in the foreground.
//
// With all three standard files on a terminal the command is lent the
// foreground as it starts. Otherwise others may stand beside ticketing lock, as
// in "ticketing lock k -- make | less", which need it themselves: the command
// starts in the background, ticketing lock passes the terminal's signals on, and
// the command is lent the foreground when it is stopped for want of it.
type terminal struct {
	fd        int // -1: there is none
	lockPID   int // the process of ticketing lock
	lockGroup int // its group, which is the job that a shell sees
	borrower  int // the group that was lent the foreground; 0: none
}

func openTerminal(lockPID int) *terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NOCTTY, 0)
	lockGroup, gone := unix.Getpgid(lockPID)
	if err != nil || gone != nil {
		fd = -1
	}
	return &terminal{fd: fd, lockPID: lockPID, lockGroup: lockGroup}
}

// foreground returns the group that has the foreground; 0 without a terminal.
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

// startsInForeground reports whether the command is to start in the foreground.
func (t *terminal) startsInForeground() bool {
	for _, file := range []int{0, 1, 2} {
		if _, err := unix.IoctlGetTermios(file, unix.TCGETS); err != nil {
			return false
		}
	}
	return t.foreground() == t.lockGroup
}

// lend moves the foreground from the job's group to another.
func (t *terminal) lend(group int) {
	t.borrower = group
	if t.foreground() == t.lockGroup {
		t.setForeground(group)
	}
}

// lendAgain does so after a shell has brought the job back.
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

// setForeground needs SIGTTOU to be ignored, since this process is in the background
// itself. The command is started by then and does not inherit that.
func (t *terminal) setForeground(group int) {
	signal.Ignore(syscall.SIGTTOU)
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group) // it fails when the terminal is gone
}

// isOrphaned reports whether no shell is there that could continue the job once it
// is stopped (POSIX: an orphaned process group).
func (t *terminal) isOrphaned() bool {
	self, err := readProcess(t.lockPID)
	for err == nil {
		var parent processState
		if parent, err = readProcess(self.parent); err != nil || parent.session != self.session {
			break
		}
		if parent.group != self.group {
			return false
		}
		self = parent
	}
	return true
}
