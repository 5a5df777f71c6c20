package api

import (
	"time"

	"ticketing.example/internal/replica"
)

// Build identifies the running binary.
type Build struct {
	Version   string
	Commit    string
	GoVersion string
}

// Status is the response of /status.
type Status struct {
	Version       string    `json:"version"`
	Commit        string    `json:"commit"`
	GoVersion     string    `json:"go_version"`
	Started       time.Time `json:"started"`
	UptimeSeconds float64   `json:"uptime_seconds"`
	Ready         bool      `json:"ready"`
	Draining      bool      `json:"draining"`
	PausedUntil   time.Time `json:"paused_until,omitzero"`  // no key is granted before this time, because the last server crashed
	StateDir      string    `json:"state_dir,omitempty"`    // where a single node keeps its locks
	StateError    string    `json:"state_error,omitempty"`  // why STATE_DIR cannot be written
	CrashPauses   string    `json:"crash_pauses,omitempty"` // why a crash of a single node's process would pause all grants
	ReloadError   string    `json:"reload_error,omitempty"` // why the last reload failed
	// CertificateWarnings name this node's certificates that are due for renewal, expired or not accepted, with the cure.
	CertificateWarnings []string `json:"certificate_warnings,omitempty"`
	// Gauges has the usage of each server-wide limit (§7), and waiters_per_key, whose usage is the length of
	// the longest queue.
	Gauges []Gauge      `json:"gauges"`
	Totals Totals       `json:"totals"`
	Loops  []LoopStatus `json:"loops"`
	// Threads is the number of threads that run event loops; Busy is the busy fraction of the busiest.
	Threads int     `json:"threads"`
	Busy    float64 `json:"busy_ratio"`
	// Quotas has the limits of ACCESS_FILE, named "holds of PREFIX" and "waiters of PREFIX".
	Quotas []Gauge `json:"quotas,omitempty"`
	// UserLimits has this node's use of each max_connections in ACCESS_FILE, named "connections of USER".
	UserLimits []Gauge `json:"user_limits,omitempty"`
	// Queues are the longest queues, longest first.
	Queues []QueueStatus `json:"queues"`
	// Cluster is nil on a single node.
	Cluster *replica.Status `json:"cluster,omitempty"`
	// V3 is nil unless the node serves version 3 of the wire protocol.
	V3 *V3 `json:"v3,omitempty"`
	// Vitals is the report of a single node. In a cluster, each member has its own.
	Vitals *replica.Vitals `json:"vitals,omitempty"`
	// Health is the verdict on the node or its whole cluster.
	Health *Health `json:"health,omitempty"`
}

// V3 is what a client of protocol 3 needs to connect to a node.
type V3 struct {
	Addr        string `json:"addr"`
	Fingerprint string `json:"fingerprint"` // 64 hex digits
	Slot        uint8  `json:"slot"`        // the node's index in the client's address list; 255: none
}

// Gauge is the use of one limit.
type Gauge struct {
	Name  string `json:"name"` // the limit's name, such as waiters, keys or connections
	Used  int    `json:"used"`
	Limit int    `json:"limit"`
	Open  bool   `json:"open"` // false while the server refuses new requests for this resource
}

// Totals counts from the start of the process.
type Totals struct {
	Granted      uint64            `json:"granted"`
	Timeout      uint64            `json:"timeout"`
	Busy         uint64            `json:"busy"`   // acquires refused at a limit
	Parked       uint64            `json:"parked"` // acquires that joined a queue
	Left         uint64            `json:"left"`   // waiters that left a queue because their connection closed
	Released     uint64            `json:"released"`
	NotHeld      uint64            `json:"not_held"`
	Handovers    uint64            `json:"handovers"` // grants to a waiter
	Expiries     uint64            `json:"expiries"`
	Refusals     map[string]uint64 `json:"refusals"` // keyed by limit
	Accepted     uint64            `json:"connections_accepted"`
	AcceptErrors uint64            `json:"accept_errors"`
	Closed       map[string]uint64 `json:"connections_closed"` // keyed by reason
	Panics       uint64            `json:"panics"`
}

// LoopStatus describes one event loop and its shard of the keys.
type LoopStatus struct {
	Connections int     `json:"connections"`
	Keys        int     `json:"keys"`
	Waiters     int     `json:"waiters"`
	AgeSeconds  float64 `json:"age_seconds"` // since the loop reported these figures
}

// QueueStatus describes one key's queue. Key is exact; Label is safe to display, with unprintable characters
// escaped as in a Go string.
type QueueStatus struct {
	Key     string `json:"key"`
	Label   string `json:"label"`
	Waiters int    `json:"waiters"`
}
