//go:build linux

// Package host implements apply.Agent for the local machine: it checks and installs a node's configuration
// files (its folder, or bundle), and controls the systemd unit. It runs as root, on Linux.
//
// It compares the wanted state with the running process, since files on disk may never have been loaded. It
// removes only files that it has installed, and never writes to the data directory. Read observe.go, then
// service.go.
package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"ticketing.example/cmd/ticketing/apply"
	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
)

const (
	lockFile     = "/run/ticketing-install.lock"
	pollInterval = 100 * time.Millisecond
)

// Host is the agent of this machine, for one run of "cluster apply" or "cluster install".
type Host struct {
	apply.Options

	variables []string // the names of the server's settings
	lock      atomic.Pointer[os.File]
	activity  atomic.Value // string: what Do is waiting for

	bundle    *prepare.Bundle
	wanted    prepare.Settings // the settings in bundle
	checked   bool             // bundle has passed its check
	account   account
	record    record       // the agent's state between runs
	answers   plan.Answers // replies of the other nodes during the check
	enabled   bool         // this run has enabled the unit
	lastStart time.Time    // when this run last started the node
}

// New returns the agent. variables are the names of the server's settings.
func New(variables []string) *Host { return &Host{variables: variables} }

// Do implements apply.Agent.
func (h *Host) Do(request apply.Request) (response apply.Response, _ error) {
	defer h.activity.Store("")
	var err error
	switch {
	case request.Lock != nil:
		h.Options = *request.Lock
		err = h.takeLock()
		response.Busy = errors.Is(err, errBusy)
	case h.lock.Load() == nil:
		return response, errors.New("a request came before the lock")
	case request.Check != nil:
		if err = h.loadBundle(request.Check); err == nil {
			response.Warnings, err = h.check()
		}
		h.checked = err == nil
	case request.Step != nil:
		h.record.Bootstrapped = h.record.Bootstrapped || request.Bootstrapped // the cluster is known to exist
		response.ReloadError, err = h.execute(*request.Step)
	}
	if h.bundle != nil {
		err = cmp.Or(h.report(request, &response), err)
	}
	if err != nil {
		response.Error = err.Error()
	}
	return response, nil
}

// report observes the node after a request, and adds the result to the response.
func (h *Host) report(request apply.Request, response *apply.Response) error {
	obs, err := h.observe()
	if err == nil && request.Check == nil { // a check must record nothing, because the run may still be refused
		err = h.recordObservation(obs, request.Bootstrapped)
	}
	if err != nil {
		return err
	}
	response.Report = &obs.Report
	if request.Step != nil && request.Step.Action == plan.Reload && obs.Status != nil && obs.Status.Serving {
		response.OldConnections = newAdminClient(obs).oldConnections()
	}
	return nil
}

// execute performs a step. If the files were installed and only the reload failed, reloadError says why.
func (h *Host) execute(step plan.Step) (reloadError string, err error) {
	if h.DryRun || !h.checked && step.Action != plan.Add && step.Action != plan.Remove {
		return "", fmt.Errorf("%s needs a passed check, and no dry run", step.Action)
	}
	obs, err := h.observe()
	if err != nil {
		return "", err
	}
	if step.KeepStopped && obs.unit["ActiveState"] == "activating" { // systemd must not start the node with the new files
		if err := h.systemctl("stop"); err != nil {
			return "", err
		}
	}
	switch step.Action {
	case plan.Install:
		err = h.installAll(obs)
		if err == nil && !obs.unit.isActive() {
			err = h.prune()
		}
	case plan.Reload:
		return h.reload(obs)
	case plan.Start, plan.Restart:
		err = h.restart(obs, step)
	case plan.Stop:
		err = h.stopAfterFailure(errors.New(exitReason(h.lastStart, "it has exited")))
	case plan.Init:
		err = h.initCluster(obs)
	case plan.Add, plan.Remove:
		err = h.changeMember(obs, step)
	default:
		err = fmt.Errorf("this package does not know the step %q: upgrade it", step.Action)
	}
	return "", err
}

// Activity implements apply.Agent.
func (h *Host) Activity() string {
	text, _ := h.activity.Load().(string)
	return text
}

// Close releases the lock file.
func (h *Host) Close() {
	if lock := h.lock.Swap(nil); lock != nil {
		lock.Close()
	}
}

// ShowAlive touches the lock file, which tells other runs that the lock's holder has not been interrupted.
func (h *Host) ShowAlive() {
	if h.lock.Load() != nil {
		_ = os.Chtimes(lockFile, time.Time{}, time.Now()) // if this fails, other runs merely wait for the lock
	}
}

var errBusy = errors.New("another cluster apply or install is running there")

// takeLock takes the host's lock file. If another run holds it and keeps touching it (see ShowAlive),
// takeLock soon fails with errBusy. Otherwise the holder was interrupted and is finishing its step, so
// takeLock waits.
func (h *Host) takeLock() error {
	f, err := os.OpenFile(lockFile, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	h.activity.Store("waiting for an earlier run to finish")
	var touched time.Time
	mtimeChanges := 0
	err = pollUntil(apply.TimeoutsPerStep*h.Timeout+apply.MaxSilence, func() (bool, error) {
		if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
			return true, err
		}
		if info, err := f.Stat(); err == nil && !info.ModTime().Equal(touched) {
			touched = info.ModTime()
			mtimeChanges++
		}
		if mtimeChanges > 2 { // the first is the initial reading, and the second may be a last heartbeat in flight
			return true, errBusy
		}
		return false, errBusy
	})
	if err != nil {
		f.Close()
		return err
	}
	h.lock.Store(f)
	return nil
}

// pollUntil calls try until it is done or times out, and returns its last error.
func pollUntil(within time.Duration, try func() (done bool, err error)) error {
	for began := time.Now(); ; time.Sleep(pollInterval) {
		if done, err := try(); done || time.Since(began) >= within {
			return err
		}
	}
}

// waitContext publishes an activity, and returns a context with the run's timeout.
func (h *Host) waitContext(activity string) (context.Context, context.CancelFunc) {
	h.activity.Store(activity)
	return context.WithTimeoutCause(context.Background(), h.Timeout, fmt.Errorf("timed out after %v", h.Timeout))
}
