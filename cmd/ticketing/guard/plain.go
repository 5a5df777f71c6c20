//go:build !linux || plainlock

package guard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"ticketing.example/internal/base/signals"
)

// Guard runs the command of "ticketing lock", and kills it before the lease expires. On Linux a separate guard
// process does that (doc.go). This fallback for macOS and Windows cannot kill the command's descendants, and the
// command keeps running if ticketing lock is killed. The build tag plainlock selects it on Linux, for tests.
type Guard struct{ warn func(error) }

// StopsDescendants is false: only the command itself can be killed.
const StopsDescendants = false

// Keyboard does nothing here: the command shares ticketing lock's process group, so Ctrl-C reaches both.
type Keyboard struct{}

// Watch does nothing.
func (*Keyboard) Watch() {}

// StopScript does nothing. On Linux it passes Ctrl-C on to a calling script (keyboard.go).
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

// bootTime stands in for Linux's boot clock. It returns the wall clock, which also runs during a suspend.
func bootTime() time.Duration { return time.Duration(time.Now().UnixNano()) }

// clockPoll is how often the clock is read: a timer would be late by the time for
// which the machine was suspended.
const clockPoll = 50 * time.Millisecond

// Run runs the command until it exits, and forwards the signals from caught. leaseExpiry returns the lease's
// current expiry, and is polled. The command gets SIGTERM job.Grace before that expiry, and is killed
// job.KillMargin before it.
func (g *Guard) Run(job Job, leaseExpiry func() time.Time, caught chan os.Signal) (report Report, err error) {
	cmd := &exec.Cmd{
		Path: job.Path, Args: job.Argv, Env: job.Environ,
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
	}
	if err := cmd.Start(); err != nil {
		if script := shellCommand(job.Path, job.Argv, err); script != nil && job.Path != script[0] { // a script without "#!"
			job.Path, job.Argv = script[0], script
			return g.Run(job, leaseExpiry, caught)
		}
		report.Failure = syscall.EINVAL // unless err has an errno
		errors.As(err, &report.Failure)
		return report, nil
	}
	exited := make(chan struct{})
	go func() {
		cmd.Wait() // the outcome is in cmd.ProcessState
		close(exited)
	}()
	clock := time.NewTicker(clockPoll)
	defer clock.Stop()
	for {
		select {
		case <-exited:
			report.Status = cmd.ProcessState.Sys().(syscall.WaitStatus)
			report.noteSignals(signals.Drain(caught)...) // CMD may have got a signal first
			return report, nil
		case s := <-caught:
			report.noteSignals(s.(syscall.Signal))
			if s != syscall.SIGINT && s != syscall.SIGQUIT { // the terminal sends these to the command too
				cmd.Process.Signal(s)
			}
		case <-clock.C:
			expiry := bootTimeOf(leaseExpiry())
			switch now := bootTime(); {
			case now >= expiry-job.KillMargin:
				err := cmd.Process.Kill()
				if errors.Is(err, syscall.EPERM) {
					name := fmt.Sprintf("%s[%d]", filepath.Base(job.Path), cmd.Process.Pid)
					g.warn(outlivedWarning(job.Key, []string{name}))
					<-exited
					return Report{LeaseExpired: true}, nil
				}
				if !report.LeaseExpired {
					report.LeaseExpired = true
					g.warn(fmt.Errorf("the lease of %q is expiring and CMD still runs: it is killed", job.Key))
				}
			case now >= expiry-job.Grace && !report.LeaseExpired:
				report.LeaseExpired = true
				cmd.Process.Signal(syscall.SIGTERM) // fails on Windows, which has no SIGTERM
				g.warn(fmt.Errorf("the lease of %q is expiring and CMD still runs: it is killed at expiry", job.Key))
			}
		}
	}
}
