package failover

import (
	"encoding/json"
	"io"
	"slices"
	"time"

	"ticketing.example/cmd/ticketing/ping"
)

// Result is the outcome of a rehearsal, and defines its JSON file. Durations are in seconds.
type Result struct {
	Program   string    `json:"program,omitempty"` // set by the caller
	Started   time.Time `json:"started"`           // when all clients held their keys
	Seconds   float64   `json:"seconds"`
	Setup     Setup     `json:"setup"`
	SlowAfter float64   `json:"slow_after_seconds"` // a short lock that takes so long is an outage

	UnusableAddrs []*ping.Address `json:"unusable_addrs,omitempty"` // at the start

	Outages   []Outage `json:"outages"`
	InService bool     `json:"in_service"` // all clients were served at the end
	Grants    int      `json:"grants"`     // of short locks
	Busy      int      `json:"busy"`       // short locks that failed as busy, and were tried again

	LeasesLost     int     `json:"leases_lost"`
	FirstLoss      string  `json:"first_loss,omitempty"` // the reason that the client gave
	LeastLeaseLeft float64 `json:"least_lease_left_seconds"`
	AdvisedLease   float64 `json:"advised_lease_seconds,omitempty"` // 0 if Setup.Lease is enough; may exceed the longest lease
	AtMaxHold      int     `json:"holds_at_max_hold"`
	Unreleased     int     `json:"keys_unreleased"`

	// Lag is the total time in which the test's own process was short of CPU or paused.
	Lag        float64 `json:"lag_seconds"`
	LongestLag float64 `json:"longest_lag_seconds"`

	ViolationCounts map[string]int `json:"violation_counts,omitempty"`
	Violations      []Violation    `json:"violations,omitempty"` // the first keptViolations of each kind

	Series []Point `json:"series"`
}

// Setup is the Config of a rehearsal, without secrets.
type Setup struct {
	Addrs     []string `json:"addrs"`
	TLS       bool     `json:"tls"`
	Clients   int      `json:"clients"`
	Lease     float64  `json:"lease"`
	Rate      float64  `json:"rate"`
	KeyPrefix string   `json:"key_prefix,omitempty"`
}

// Outage is a time in which at least one client was not served, or had to reconnect.
type Outage struct {
	Began          time.Time `json:"began"`
	From           float64   `json:"from"`                // Began, counted from Result.Started
	FirstGrant     *float64  `json:"first_grant_seconds"` // nil if the run ended before it
	Seconds        float64   `json:"seconds"`             // until all clients were served, or the run ended
	Reconnects     int       `json:"reconnects"`
	LeasesLost     int       `json:"leases_lost"`
	LeastLeaseLeft float64   `json:"least_lease_left_seconds"`
	Lag            float64   `json:"lag_seconds"`                // the part of Result.Lag within this outage
	Unserved       int       `json:"clients_unserved,omitempty"` // above 0 if the run ended in this outage
	Reason         string    `json:"reason,omitempty"`           // why one of these clients was not served
}

func newResult(cfg Config) Result {
	return Result{
		Setup: Setup{
			Addrs: cfg.Client.Addrs, TLS: cfg.Client.TLS != nil,
			Clients: cfg.Clients, Lease: cfg.Lease.Seconds(), Rate: cfg.Rate, KeyPrefix: cfg.KeyPrefix,
		},
		Outages: []Outage{}, LeastLeaseLeft: cfg.Lease.Seconds(), ViolationCounts: map[string]int{},
	}
}

func (r *Result) addPing(found *ping.Result) {
	if found == nil {
		return
	}
	r.UnusableAddrs = found.Unusable()
	if found.Independent {
		r.ViolationCounts[independentServers]++
		r.Violations = append(r.Violations, Violation{independentServers, "the addresses do not share their locks"})
	}
}

// Violated returns the number of violations.
func (r *Result) Violated() (n int) {
	for _, count := range r.ViolationCounts {
		n += count
	}
	return n
}

// OutlastedLease reports whether an outage was long enough to cost a job its lease, even if the test's clients were lucky.
func (r *Result) OutlastedLease() bool {
	return slices.ContainsFunc(r.Outages, func(o Outage) bool { return o.LeastLeaseLeft == 0 })
}

// Write writes the result as JSON.
func (r *Result) Write(to io.Writer) error {
	encoder := json.NewEncoder(to)
	encoder.SetIndent("", " ")
	return encoder.Encode(r)
}
