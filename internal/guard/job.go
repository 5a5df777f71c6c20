package guard

import (
	"syscall"
	"time"
)

// Job is a command to run under a lock.
type Job struct {
	Key     string // for messages
	Path    string // of the program
	Argv    []string
	Environ []string
	Lead    time.Duration // how long before the end of the lease SIGKILL is sent
	Grace   time.Duration // how long before that end SIGTERM is sent
	Linger  time.Duration // how long descendants may run on after the command has exited
	Release [][]string    // the command lines of this program that release the keys
	Keep    bool          // a command that succeeds leaves the keys locked
}

// Report says how the command has ended.
type Report struct {
	Failure     syscall.Errno // it could not be started
	Status      syscall.WaitStatus
	LeaseEnded  bool // before the command did
	Interrupted bool // Ctrl-C was typed while the command had the foreground
}

// startMessage is a job with the end of its lease, by bootTime; extensions move it.
type startMessage struct {
	Job
	Expiry time.Duration
}

// bootTimeOf is when t comes on the clock of bootTime. If this process is
// stopped in between, the result is earlier, never later.
func bootTimeOf(t time.Time) time.Duration {
	now := bootTime()
	return now + time.Until(t)
}
