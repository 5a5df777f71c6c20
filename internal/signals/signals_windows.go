package signals

import "syscall"

// Terminating lists the signals that ask a process to terminate: Ctrl-C, and the closing of its console window.
var Terminating = []syscall.Signal{syscall.SIGINT, syscall.SIGTERM}

// Name returns the name of a signal.
func Name(s syscall.Signal) string { return s.String() }

// InterruptShell does nothing: only Unix shells need a child to die of SIGINT.
func InterruptShell() {}
