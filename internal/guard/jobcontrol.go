//go:build linux && !plainlock

package guard

import (
	"syscall"
	"time"
)

// handleStop does job control for a CMD that was stopped by a signal. If CMD needs the terminal and ticketing
// lock's group has it, CMD borrows it. Otherwise, as after Ctrl-Z, that group is stopped too, provided that a
// shell can continue it. SIGSTOP is left to its sender, unless it is how CMD answers a signal of job control,
// as su, top and a nested ticketing lock do.
func (w *watcher) handleStop(by syscall.Signal) {
	if by == syscall.SIGSTOP {
		by = w.causeOfSIGSTOP()
	}
	w.witness.forgetStop()
	foreground := w.tty.foreground()
	switch needsTerminal := by == syscall.SIGTTIN || by == syscall.SIGTTOU; {
	case foreground == 0:
		// Without a terminal there is no job control: the signal's sender will continue CMD.
	case needsTerminal && (foreground == w.tty.lockGroup || foreground == w.child.pid):
		w.tty.lend(w.child.pid)
		w.child.signal(syscall.SIGCONT)
	case by == syscall.SIGSTOP:
	case !w.tty.isOrphaned():
		notifyWitnesses(w.tty.lockGroup, by) // that of an enclosing ticketing lock
		w.stopLockGroup()
	case !needsTerminal:
		w.child.signal(syscall.SIGCONT) // the kernel, too, ignores SIGTSTP in an orphaned group
	}
}

// causeOfSIGSTOP returns the signal of job control that CMD seems to have answered with SIGSTOP, or else SIGSTOP.
func (w *watcher) causeOfSIGSTOP() syscall.Signal {
	pending := w.witness.pendingStop()
	if pending == noSignal || readSignalSet(entryOf(w.child.pid), "SigIgn").has(pending) {
		return syscall.SIGSTOP
	}
	return pending
}

// stopLockGroup stops ticketing lock's process group, so that the shell sees a stopped job and can continue
// it. It uses SIGSTOP, because ticketing lock catches SIGTSTP.
func (w *watcher) stopLockGroup() {
	w.tty.takeBack()
	syscall.Kill(-w.tty.lockGroup, syscall.SIGSTOP)
}

// pendingStop returns the signal of job control that the witness's group has recently received, or noSignal.
// The witness blocks those signals, so they stay pending until a SIGCONT discards them.
func (w *witness) pendingStop() syscall.Signal {
	if w.pid == 0 {
		return noSignal
	}
	pending := readSignalSet(entryOf(w.pid), "ShdPnd")
	for _, s := range []syscall.Signal{syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU} {
		if pending.has(s) {
			return s
		}
	}
	return noSignal
}

func (w *witness) forgetStop() {
	w.hasOldStop = false
	if w.pid != 0 {
		syscall.Kill(w.pid, syscall.SIGCONT)
	}
}

// stopAnswerTime is how long CMD has, at least, to answer a signal of job control with SIGSTOP.
const stopAnswerTime = 2 * time.Second

// stopChecks ticks when forgetOldStop is due. Without a witness, it never does.
func (w *witness) stopChecks() <-chan time.Time {
	if w.pid == 0 {
		return nil
	}
	return time.Tick(stopAnswerTime)
}

// forgetOldStop discards a signal that CMD has not answered since the last call. Otherwise, after a Ctrl-Z that
// CMD catches, an operator's SIGSTOP would also stop ticketing lock, and with it the renewals.
func (w *witness) forgetOldStop() {
	if w.hasOldStop {
		w.forgetStop()
		return
	}
	w.hasOldStop = w.pendingStop() != noSignal
}
