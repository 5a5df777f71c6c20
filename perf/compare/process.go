package main

import (
	"fmt"
	"os"
	"os/exec"
	"time"

	"ticketing.example/internal/test/servertest"
)

// process is a running server.
type process struct {
	*servertest.Process
	name string // names the server in errors
}

// launch starts a server that prints its addresses.
func (r *rig) launch(name string, cmd *exec.Cmd) (*process, error) {
	return r.startProcess(name, func() (*servertest.Process, error) { return servertest.Launch(cmd) }, (*servertest.Process).Kill)
}

// launchAt starts a server of another project, which listens at addr.
func (r *rig) launchAt(addr string, cmd *exec.Cmd) (*process, error) {
	return r.startProcess(cmd.Args[0], func() (*servertest.Process, error) { return servertest.LaunchAt(addr, cmd) }, (*servertest.Process).Kill)
}

// startProcess starts a server, and registers stop to run when the rig (one measurement's resources) closes.
func (r *rig) startProcess(name string, start func() (*servertest.Process, error), stop func(*servertest.Process)) (*process, error) {
	p := &process{name: name}
	if err := r.create(func() (_ func(), err error) {
		p.Process, err = start()
		return func() { stop(p.Process) }, err
	}); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return p, nil
}

// dataDir creates a temporary directory on the machine's own disk.
func (r *rig) dataDir() (string, error) { return r.tempDir(dataParent(), "compare-data-") }

func (r *rig) tempDir(parent, prefix string) (dir string, err error) {
	err = r.create(func() (_ func(), err error) {
		dir, err = os.MkdirTemp(parent, prefix)
		return func() { os.RemoveAll(dir) }, err
	})
	return dir, err
}

// resident returns the process's RSS in bytes, or 0 if it has exited.
func (p *process) resident() int64 {
	bytes, _ := p.Resident()
	return int64(bytes)
}

// stableResident returns the RSS once it has changed by at most 0.3 % per sample for the duration stableFor,
// or after eight seconds.
func (p *process) stableResident(stableFor time.Duration) int64 {
	const step = 100 * time.Millisecond
	last, since := p.resident(), time.Duration(0)
	for range 80 {
		time.Sleep(step)
		now := p.resident()
		if d := max(now-last, last-now); d*333 <= now {
			since += step
			if since >= stableFor {
				return now
			}
		} else {
			since = 0
		}
		last = now
	}
	return last
}

// gauge returns the sum of a Ticketing metric over its labels, or 0 if the server does not answer.
func (p *process) gauge(name string) int {
	m, _ := p.ReadMetrics()
	return int(m.Sum("ticketing_" + name))
}

func awaitWaiters(p *process, want int) error {
	if !servertest.Until(func() bool { return p.gauge("waiters") == want }) {
		return fmt.Errorf("%d of %d requests wait", p.gauge("waiters"), want)
	}
	return nil
}
