// Package apply makes the nodes of a cluster match their folders.
//
// It asks an agent on each node for its state, has package plan decide, and carries out the steps.
// The agent is package host: in this process for cluster install, and behind ssh for cluster apply.
// Files travel on standard input, so that no secret is in an argument.
package apply

import (
	"time"

	"ticketing.example/internal/apply/plan"
	"ticketing.example/internal/prepare"
)

// Agent works on one node. It holds that node's lock from a request with Lock until Close.
type Agent interface {
	// Do returns an error only if the agent is lost.
	Do(Request) (Response, error)
	// Activity says what Do is waiting for. It may be called meanwhile.
	Activity() string
	Close()
}

// Request is one of Lock, Check and Step, in that order. Without any, it asks only for a report.
type Request struct {
	Lock  *Options        `json:"lock,omitempty"`
	Check *prepare.Bundle `json:"check,omitempty"`
	Step  *plan.Step      `json:"step,omitempty"`

	Bootstrapped bool `json:"bootstrapped,omitempty"` // the node is to record that the cluster exists
}

// Options hold for a whole run.
type Options struct {
	DryRun  bool          `json:"dry_run"`
	NoStart bool          `json:"no_start"`
	Timeout time.Duration `json:"timeout"` // of each wait
}

// Response is the result of a request.
type Response struct {
	Error    string       `json:"error,omitempty"`
	Busy     bool         `json:"busy,omitempty"`     // the error is that another run has the lock
	Unloaded string       `json:"unloaded,omitempty"` // the files are installed, and the reload has failed
	Warnings []string     `json:"warnings,omitempty"`
	Report   *plan.Report `json:"report,omitempty"` // nil: the node cannot be observed

	OldConnections int `json:"old_connections,omitempty"` // after a reload, those with an old or removed secret
}

const (
	// Heartbeat is how often each end of a run shows that it is alive.
	Heartbeat = time.Second
	// MaxSilence is how long the other end waits for that.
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
