//go:build linux && !plainlock

package guard

import (
	"fmt"
	"slices"
	"strings"
	"syscall"

	"ticketing.example/internal/base/signals"
)

// forward sends s to CMD or its process group or, once CMD has exited, to all remaining descendants.
func (w *watcher) forward(s syscall.Signal) {
	if s == syscall.SIGCONT {
		w.tty.lendAgain()
	}
	terminates := slices.Contains(signals.Terminating, s)
	if !w.exited {
		send := w.child.signal
		if w.isForCMDAlone(s) {
			send = w.child.signalAlone
		}
		_, err := send(s)
		if terminates && err == syscall.EPERM {
			_, unkillable := descendantNames(nil)
			w.nameUnkillable(unkillable)
		}
		if s == syscall.SIGTERM {
			w.sigterm = sigtermGroup
		}
		return
	}
	names, unkillable := descendantNames(nil)
	w.signalAll(s)
	if w.state == watchRunning && len(names) > 0 && terminates {
		w.warn(fmt.Errorf("passing %s to processes that CMD left running: %s", signals.Name(s), strings.Join(names, ", ")))
	}
	if terminates {
		w.nameUnkillable(unkillable)
	}
}

// isForCMDAlone reports whether s asks CMD for something like a reload. Such a signal would kill the children that do
// not expect it, such as the workers of gunicorn. On a terminal, SIGHUP means that the terminal is gone.
//
// SIGTERM goes to the group even if CMD handles it. Wrappers such as make and "uv run" do, and pass it on to their
// children at most, so the rest of the job would run on.
func (w *watcher) isForCMDAlone(s syscall.Signal) bool {
	switch s {
	case syscall.SIGUSR1, syscall.SIGUSR2:
		return handlesSignal(w.child.pid, s)
	case syscall.SIGHUP:
		return w.tty.fd < 0 && handlesSignal(w.child.pid, s)
	}
	return false
}

// handlesSignal reports whether a child catches s, or blocks it, as it must for signalfd(2) and sigwait(3). It is
// false if /proc hides the child, and while its main thread is the one in sigwait, which unblocks the signal.
func handlesSignal(pid int, s syscall.Signal) bool {
	entry := entryOf(pid)
	return readSignalSet(entry, "SigCgt").has(s) || readSignalSet(entry, "SigBlk").has(s)
}
