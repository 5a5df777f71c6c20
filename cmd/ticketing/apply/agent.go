// Package apply makes the nodes of a cluster match the configuration that package prepare has written: one
// folder of files per node.
//
// A run asks an agent on each node for its state, lets package plan choose the next steps, and executes them.
// Package host implements the agent. It runs in this process for "cluster install", and behind ssh for
// "cluster apply". Files travel on standard input, so that no secret appears in a command line.
package apply

import (
	"time"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
)

// Agent executes requests on one node. A request with Lock takes the node's lock, which keeps other runs out
// until Close.
type Agent interface {
	// Do returns an error only if the agent is no longer usable. Other failures are in Response.Error.
	Do(Request) (Response, error)
	// Activity describes what Do is waiting for. It may be called concurrently with Do.
	Activity() string
	Close()
}

// Request has at most one of Lock, Check and Step; a run sends them in that order. With none, it only fetches
// a report.
type Request struct {
	Lock  *Options        `json:"lock,omitempty"`
	Check *prepare.Bundle `json:"check,omitempty"` // files to validate and later install
	Step  *plan.Step      `json:"step,omitempty"`

	Bootstrapped bool `json:"bootstrapped,omitempty"` // tells the node to record that the cluster exists
}

// Options apply to a whole run.
type Options struct {
	DryRun  bool          `json:"dry_run"`
	NoStart bool          `json:"no_start"` // only install the files
	Init    bool          `json:"init"`     // the operator has ordered a new cluster
	Timeout time.Duration `json:"timeout"`  // limits each wait
}

// TimeoutsPerStep is how many times Options.Timeout the longest step may wait. That is a restart that is rolled back:
// it waits for systemctl and for readiness, first with the new settings and then with the old ones.
const TimeoutsPerStep = 4

type Response struct {
	Error       string       `json:"error,omitempty"`
	Busy        bool         `json:"busy,omitempty"`     // Error is set because another run holds the lock
	ReloadError string       `json:"unloaded,omitempty"` // why the reload failed, although the files were installed
	Warnings    []string     `json:"warnings,omitempty"`
	Report      *plan.Report `json:"report,omitempty"` // nil: the node cannot be observed

	OldConnections int `json:"old_connections,omitempty"` // connections that still use an old secret after a reload
}

const (
	// Heartbeat is the interval at which each side of the ssh connection shows that it is alive.
	Heartbeat = time.Second
	// MaxSilence is how long a side waits for a heartbeat before it gives up.
	MaxSilence = 30 * time.Second
)

// Every calls f at intervals until stop is called, which waits for a call in progress.
func Every(interval time.Duration, f func()) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				f()
			case <-quit:
				return
			}
		}
	}()
	return func() { close(quit); <-done }
}
