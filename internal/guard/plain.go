//go:build !linux || plainlock

package guard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Guard is not a process on macOS and Windows: ticketing lock itself ends the command
// in time. It cannot end what the command has started, and if ticketing lock is killed,
// the command goes on. The tag plainlock builds this for Linux, for tests.
type Guard struct{ warn func(error) }

// Keyboard does nothing: the command is in the group of ticketing lock, which Ctrl-C reaches.
type Keyboard struct{}

// Watch does nothing.
func (*Keyboard) Watch() {}

// StopScript does nothing.
func (*Keyboard) StopScript(bool) {}

// IsMain reports false: no process is a guard.
func IsMain() bool { return false }

// Main is never called.
func Main(context.Context, []string, func(error), func(context.Context, []string) error) error {
	return nil
}

// Start starts nothing.
func Start(_ []string, _ *Keyboard, warn func(error)) (*Guard, error) { return &Guard{warn}, nil }

// Close does nothing.
func (g *Guard) Close() {}

// bootTime is the time of day, which goes on while the machine is suspended.
func bootTime() time.Duration { return time.Duration(time.Now().UnixNano()) }

// clockPoll is how often the clock is read: a timer would be late by the time for
// which the machine was suspended.
const clockPoll = 50 * time.Millisecond

// Run runs the command until it has ended. ends says when the lease ends now. The terminal
// signals the command, which is in the same process group.
func (g *Guard) Run(job Job, leaseExpiry func() time.Time, caught chan os.Signal) (report Report, err error) {
	cmd := &exec.Cmd{
		Path: job.Path, Args: job.Argv, Env: job.Environ,
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
	}
	if err := cmd.Start(); err != nil {
		if script := shellCommand(job.Path, job.Argv, err); script != nil && job.Path != script[0] {
			job.Path, job.Argv = script[0], script
			return g.Run(job, leaseExpiry, caught)
		}
		report.Failure = syscall.EINVAL
		errors.As(err, &report.Failure)
		return report, nil
	}
	exited := make(chan struct{})
	go func() {
		cmd.Wait() // ProcessState says how it ended
		close(exited)
	}()
	clock := time.NewTicker(clockPoll)
	defer clock.Stop()
	for {
		select {
		case <-exited:
			report.Status = cmd.ProcessState.Sys().(syscall.WaitStatus)
			return report, nil
		case s := <-caught:
			if s != syscall.SIGINT && s != syscall.SIGQUIT { // these come from the terminal, to the command too
				cmd.Process.Signal(s)
			}
		case <-clock.C:
			expiry := bootTimeOf(leaseExpiry())
			switch now := bootTime(); {
			case now >= expiry-job.Lead:
				cmd.Process.Kill()
				if !report.LeaseEnded {
					report.LeaseEnded = true
					g.warn(fmt.Errorf("the lease of %q is expiring and CMD still runs: it is killed", job.Key))
				}
			case now >= expiry-job.Grace && !report.LeaseEnded:
				report.LeaseEnded = true
				cmd.Process.Signal(syscall.SIGTERM) // Windows has none
				g.warn(fmt.Errorf("the lease of %q is expiring and CMD still runs: it is killed at expiry", job.Key))
			}
		}
	}
}
