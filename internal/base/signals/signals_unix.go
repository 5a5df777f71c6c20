//go:build unix

package signals

import (
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Stopping lists the signals that ask a job to stop.
var Stopping = []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}

// Terminating adds the signals that terminate a process only if it has no use for them.
var Terminating = append([]syscall.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM}, Stopping...)

// Name returns the name of a signal, such as SIGTERM.
func Name(s syscall.Signal) string { return unix.SignalName(s) }

// InterruptShell makes this process die of SIGINT if stdin is a terminal. A shell aborts a loop or script
// only if its child died of SIGINT; exit code 130 is not enough. Process 1 cannot be killed that way.
func InterruptShell() {
	if _, err := unix.IoctlGetWinsize(0, unix.TIOCGWINSZ); err != nil || os.Getpid() == 1 {
		return
	}
	signal.Reset(syscall.SIGINT)
	if syscall.Kill(os.Getpid(), syscall.SIGINT) == nil {
		time.Sleep(time.Second) // the signal may be delivered to another thread
	}
}
