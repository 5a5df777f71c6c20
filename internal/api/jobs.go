package api

import "time"

// Job says how the latest finished run of a key that equals an entry of KEY_GROUPS has ended.
type Job struct {
	Key      string `json:"key"`
	Run      *Event `json:"run,omitempty"`       // nil if none is recorded
	UsesKeep bool   `json:"uses_keep,omitempty"` // a kept run is recorded
	Alarm    bool   `json:"alarm,omitempty"`     // Run has ended without a keep, and no later one was kept
	Doubt    string `json:"doubt,omitempty"`     // why the history cannot tell; empty if it can
}

// IsRun reports whether the event is a hold that is known to have reached its client.
func (e *Event) IsRun() bool {
	return !e.Granted.IsZero() && e.Ended != "canceled" && !e.Assumed
}

// Runs is what one node knows of the finished runs of a key, whatever the filters of a query. A run is finished once it
// is kept, or has ended.
type Runs struct {
	Key    string    `json:"key"`
	Node   string    `json:"node,omitempty"`
	Since  time.Time `json:"since"` // runs that ended earlier may be missing
	Latest *Event    `json:"latest,omitempty"`
	Keep   *Keep     `json:"keep,omitempty"` // nil if no run was kept

	HoldsListed bool `json:"holds_listed,omitempty"` // the node leads, so a run that is kept now is included
}

// Keep is the keep time of one run.
type Keep struct {
	Granted time.Time `json:"granted"`
	Seconds float64   `json:"seconds"`           // from the grant
	Inexact bool      `json:"inexact,omitempty"` // Seconds is a lower bound: the keep was cut short, or spans a restart or a failover
}

// AddRun makes run the latest one, unless a later grant is known. run may be nil.
func (r *Runs) AddRun(run *Event) {
	if run == nil {
		return
	}
	if r.Latest == nil || !run.Granted.Before(r.Latest.Granted) {
		r.Latest = run
	}
}

// AddKeep remembers the latest exact keep time, or else the latest inexact one. keep may be nil.
func (r *Runs) AddKeep(keep *Keep) {
	switch {
	case keep == nil:
	case r.Keep == nil:
		r.Keep = keep
	case r.Keep.Inexact != keep.Inexact:
		if r.Keep.Inexact {
			r.Keep = keep
		}
	case keep.Granted.After(r.Keep.Granted):
		r.Keep = keep
	}
}
