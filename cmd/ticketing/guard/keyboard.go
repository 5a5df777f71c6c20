//go:build linux && !plainlock

package guard

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Keyboard makes Ctrl-C abort the shell script that called ticketing lock, even if the command under the lock
// (CMD) catches SIGINT. A shell aborts a script only if it receives SIGINT itself, and bash only if its child
// then dies of SIGINT. But CMD runs in its own process group, which may be the only one that the terminal
// signals. So Keyboard records whether Ctrl-C was typed, and StopScript raises SIGINT again at exit. The zero
// value does nothing.
type Keyboard struct {
	witness          witness // a child process that detects Ctrl-C in this process's group (witness.go)
	groupMissedCtrlC bool    // Ctrl-C was typed while CMD's group had the foreground
}

// Watch starts to watch for Ctrl-C, if there is a terminal. Call it before SIGINT is caught.
func (k *Keyboard) Watch() {
	if tty := openTerminal(os.Getpid()); tty.fd >= 0 {
		syscall.Close(tty.fd)
		k.witness.start()
	}
}

// sawCtrlC reports whether this process group has received Ctrl-C so far. A witness answers by exiting, so it
// is restarted if it has seen nothing.
func (k *Keyboard) sawCtrlC() bool {
	if k.witness.pid != 0 && !k.witness.finish() {
		k.witness.start()
	}
	return k.witness.sawCtrlC()
}

// StopScript must be called just before the process exits, and does nothing unless Ctrl-C was typed. It sends
// SIGINT to the process group if the terminal has not, and makes this process die of SIGINT.
//
// handled means that CMD did not exit because of SIGINT. If so, and this process leads its group and thus is not
// part of a script, the process survives, which preserves CMD's exit code.
func (k *Keyboard) StopScript(handled bool) {
	if !k.witness.finish() && !k.groupMissedCtrlC {
		return
	}
	self, group := os.Getpid(), syscall.Getpgrp()
	keepsExitCode := handled && group == self
	survives := keepsExitCode || isImmuneToSIGINT(self)
	if survives {
		signal.Ignore(syscall.SIGINT)
	} else {
		signal.Reset(syscall.SIGINT)
	}
	target := self
	if k.groupMissedCtrlC {
		notifyWitnesses(group)
		target = 0 // the whole process group
	}
	if syscall.Kill(target, syscall.SIGINT) == nil && !survives {
		time.Sleep(time.Second) // the signal may be delivered to another thread
	}
}

// isImmuneToSIGINT reports whether this process, whose pid is self, ignores SIGINT or is process 1, which signals do
// not kill.
func isImmuneToSIGINT(self int) bool { return signal.Ignored(syscall.SIGINT) || self == 1 }

// isInteractiveShell reports whether a child ignores SIGTSTP and SIGTTOU, as a shell with job control does.
// Without ticketing lock, such a shell would have left the script's process group, so Ctrl-C at its prompt is
// not meant for the script.
func isInteractiveShell(pid int) bool {
	ignored := readSignalSet(entryOf(pid), "SigIgn")
	return ignored.has(syscall.SIGTSTP) && ignored.has(syscall.SIGTTOU)
}
