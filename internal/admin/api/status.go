// Package api holds what a node's admin endpoint takes and answers, as JSON.
//
// It owns the names and shapes of /status, /cluster and the others, and asks for them
// (client.go). Both ends import it: package admin, which answers, and the commands, which
// ask and run on systems that the server does not run on.
package api

import (
	"time"

	"ticketing.example/cluster/replica"
)

// Build names the program that runs.
type Build struct {
	Version   string
	Commit    string
	GoVersion string
}

// Status is what /status says, as JSON.
type Status struct {
	Version       string    `json:"version"`
	Commit        string    `json:"commit"`
	GoVersion     string    `json:"go_version"`
	Started       time.Time `json:"started"`
	UptimeSeconds float64   `json:"uptime_seconds"`
	Ready         bool      `json:"ready"`
	Draining      bool      `json:"draining"`
	PausedUntil   time.Time `json:"paused_until,omitzero"`  // no key is granted before, because the last server crashed
	StateError    string    `json:"state_error,omitempty"`  // why STATE_DIR cannot be written
	ReloadError   string    `json:"reload_error,omitempty"` // why the last reload failed
	// Gauges has every row of §7 that counts over the whole server, and
	// waiters_per_key, whose use is the longest queue there is.
	Gauges []Gauge      `json:"gauges"`
	Totals Totals       `json:"totals"`
	Loops  []LoopStatus `json:"loops"`
	// Threads run the loops now; Busy is the busy fraction of the busiest.
	Threads int     `json:"threads"`
	Busy    float64 `json:"busy_ratio"`
	// Quotas has the limits of ACCESS_FILE, named "holds of PREFIX" and "waiters of PREFIX".
	Quotas []Gauge `json:"quotas,omitempty"`
	// Queues are the longest queues, longest first.
	Queues []QueueStatus `json:"queues"`
	// Cluster is there in cluster mode only.
	Cluster *replica.Status `json:"cluster,omitempty"`
	// V3 is there if protocol 3 is served.
	V3 *V3 `json:"v3,omitempty"`
}

// V3 is what a client of protocol 3 needs to connect to a node.
type V3 struct {
	Addr        string `json:"addr"`
	Fingerprint string `json:"fingerprint"` // 64 hex digits
	Slot        uint8  `json:"slot"`        // 255: none
}

// Gauge is the use of one limit.
type Gauge struct {
	Name  string `json:"name"` // as in metrics: waiters, keys, acquires_in_flight, releases_in_flight, connections
	Used  int    `json:"used"`
	Limit int    `json:"limit"`
	Open  bool   `json:"open"` // false: the admission is closed and attempts are refused
}

// Totals counts from the start of the process.
type Totals struct {
	Granted      uint64            `json:"granted"`
	Timeout      uint64            `json:"timeout"`
	Busy         uint64            `json:"busy"`
	Parked       uint64            `json:"parked"`
	Left         uint64            `json:"left"`
	Released     uint64            `json:"released"`
	NotHeld      uint64            `json:"not_held"`
	Handovers    uint64            `json:"handovers"`
	Expiries     uint64            `json:"expiries"`
	Refusals     map[string]uint64 `json:"refusals"` // by limit
	Accepted     uint64            `json:"connections_accepted"`
	AcceptErrors uint64            `json:"accept_errors"`
	Closed       map[string]uint64 `json:"connections_closed"` // by reason
	Panics       uint64            `json:"panics"`
}

// LoopStatus is one loop and its shard.
type LoopStatus struct {
	Connections int     `json:"connections"`
	Keys        int     `json:"keys"`
	Waiters     int     `json:"waiters"`
	AgeSeconds  float64 `json:"age_seconds"` // since the loop published this
}

// QueueStatus is one queue. A key is any text: Key is exact, Label is safe to
// show, with everything that does not print escaped as in a Go string.
type QueueStatus struct {
	Key     string `json:"key"`
	Label   string `json:"label"`
	Waiters int    `json:"waiters"`
}
