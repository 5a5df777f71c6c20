//go:build linux && !plainlock

package guard

import (
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Keyboard makes Ctrl-C stop the script around a command that catches SIGINT. A shell stops only if
// it gets SIGINT itself, and bash only if the command then dies of it. The zero value does nothing.
type Keyboard struct {
	witness          witness // in the group of this process
	groupMissedCtrlC bool    // Ctrl-C was typed while CMD had the foreground, so this group did not get it
}

// Watch starts to watch for Ctrl-C, if there is a terminal. Call it before SIGINT is caught.
func (k *Keyboard) Watch() {
	if tty := openTerminal(os.Getpid()); tty.fd >= 0 {
		syscall.Close(tty.fd)
		k.witness.start()
	}
}

// sawCtrlC reports whether this group has got Ctrl-C so far.
func (k *Keyboard) sawCtrlC() bool {
	if k.witness.pid != 0 && !k.witness.finish() {
		k.witness.start()
	}
	return k.witness.sawCtrlC
}

// StopScript is the last call of the process. After Ctrl-C, it signals the group if the terminal
// has not, and dies of SIGINT. A process that leads its group is in no script: it returns instead if
// SIGINT was handled, and so keeps CMD's exit code.
func (k *Keyboard) StopScript(handled bool) {
	if !k.witness.finish() && !k.groupMissedCtrlC {
		return
	}
	self, group := os.Getpid(), syscall.Getpgrp()
	survives := handled && group == self || signal.Ignored(syscall.SIGINT) || self == 1 // signals do not kill process 1
	if survives {
		signal.Ignore(syscall.SIGINT)
	} else {
		signal.Reset(syscall.SIGINT)
	}
	target := self
	if k.groupMissedCtrlC {
		notifyWitnesses(group)
		target = 0
	}
	if syscall.Kill(target, syscall.SIGINT) == nil && !survives {
		time.Sleep(time.Second) // another thread may get it
	}
}

// isInteractiveShell reports whether a process ignores SIGTSTP and SIGTTOU, as an interactive shell does. Without
// ticketing lock it would have left the script's group, so Ctrl-C at its prompt is not for the script.
func isInteractiveShell(pid int) bool {
	const stops = 1<<(syscall.SIGTSTP-1) | 1<<(syscall.SIGTTOU-1)
	status, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	_, rest, _ := strings.Cut(string(status), "\nSigIgn:\t")
	mask, _, _ := strings.Cut(rest, "\n")
	ignored, err := strconv.ParseUint(mask, 16, 64)
	return err == nil && ignored&stops == stops
}
