//go:build linux && !plainlock

package guard

import "syscall"

// handleStop does job control for a CMD that was stopped by a signal. If CMD needs the terminal and ticketing
// lock's group has it, CMD borrows it. Otherwise, as after Ctrl-Z, that group is stopped too, provided that a
// shell can continue it. SIGSTOP is left to its sender, even after Ctrl-Z: a CMD that stops itself, as top does,
// looks like one that an operator has paused, whose lease must still be renewed.
func (w *watcher) handleStop(by syscall.Signal) {
	foreground := w.tty.foreground()
	switch needsTerminal := by == syscall.SIGTTIN || by == syscall.SIGTTOU; {
	case foreground == 0:
		// Without a terminal there is no job control: the signal's sender will continue CMD.
	case needsTerminal && (foreground == w.tty.lockGroup || foreground == w.child.pid):
		w.tty.lend(w.child.pid)
		w.child.signal(syscall.SIGCONT)
	case by == syscall.SIGSTOP:
	case !w.tty.isOrphaned():
		w.stopLockGroup()
	case !needsTerminal:
		w.child.signal(syscall.SIGCONT) // the kernel, too, ignores SIGTSTP in an orphaned group
	}
}

// stopLockGroup stops ticketing lock's process group, so that the shell sees a stopped job and can continue
// it. It uses SIGSTOP, because ticketing lock catches SIGTSTP.
func (w *watcher) stopLockGroup() {
	w.tty.takeBack()
	syscall.Kill(-w.tty.lockGroup, syscall.SIGSTOP)
}
