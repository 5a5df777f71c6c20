//go:build linux && !plainlock

package guard

import "syscall"

// handleStop does job control for a CMD that was stopped by a signal.
func (w *watcher) handleStop(by syscall.Signal) {
	foreground := w.tty.foreground()
	switch needsTerminal := by == syscall.SIGTTIN || by == syscall.SIGTTOU; {
	case foreground == 0:
		// Without a terminal there is no job control: the signal's sender will continue CMD.
	case needsTerminal && (foreground == w.tty.lockGroup || foreground == w.child.pid):
		// CMD borrows the terminal, which its job already has.
		w.tty.lend(w.child.pid)
		w.child.signal(syscall.SIGCONT)
	case by == syscall.SIGSTOP:
		// SIGSTOP is left to its sender, even after Ctrl-Z. A CMD that stops itself, as top does, looks like one
		// that an operator has paused, whose lease must still be renewed.
	case !w.tty.isOrphaned():
		// As after Ctrl-Z, the whole job stops, because a shell can continue it.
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
