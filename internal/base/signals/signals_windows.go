package signals

import "syscall"

// Stopping lists the signals that ask a job to stop: Ctrl-C, and the closing of its console window.
var Stopping = []syscall.Signal{syscall.SIGINT, syscall.SIGTERM}

// Terminating lists the signals that terminate a process. Windows has no others.
var Terminating = Stopping

// Name returns the name of a signal.
func Name(s syscall.Signal) string { return s.String() }

// InterruptShell does nothing: only Unix shells need a child to die of SIGINT.
func InterruptShell() {}
