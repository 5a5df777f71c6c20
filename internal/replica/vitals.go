package replica

import "time"

// Members exchange their vitals in their hellos, so the status of any member has those of all that answer it. Vitals
// are measurements for package health, and have no verdict.

// VitalsWindow is the period that the rates and typical values of Vitals cover.
const VitalsWindow = 30 * time.Second

// Vitals describe a node at present.
type Vitals struct {
	ProcessVitals

	// The remaining fields are unset on a single node.
	Term     uint64 `json:"term,omitempty"`
	Leader   string `json:"leader,omitempty"`    // empty if the node knows none
	Serving  bool   `json:"serving,omitempty"`   // the node leads and executes requests
	NotReady string `json:"not_ready,omitempty"` // why it cannot take part in a quorum
	DataGone bool   `json:"data_gone,omitempty"` // its log or snapshots were deleted or replaced while it ran
	Stranded bool   `json:"stranded,omitempty"`  // clients come back to it after a redirect to the leader

	// StalledSeconds is how long this leader has been unable to confirm requests.
	StalledSeconds float64 `json:"stalled_seconds,omitempty"`

	Typical TypicalVitals   `json:"typical,omitzero"`
	Links   map[string]Link `json:"links,omitempty"` // by the other member's name; a missing link is unknown
}

// ProcessVitals are those that do not concern replication.
type ProcessVitals struct {
	Version            string     `json:"version,omitempty"`
	Stopping           bool       `json:"stopping,omitempty"`
	HungLoop           bool       `json:"hung_loop,omitempty"`
	HungFiles          []HungFile `json:"hung_files,omitempty"`
	StateDiskFull      bool       `json:"state_disk_full,omitempty"`
	CertificateExpired bool       `json:"certificate_expired,omitempty"` // the one that clients see
	Volatility         Volatility `json:"volatile,omitempty"`

	// Closed has the limits that admit nothing now, and Refused those that have refused a client within VitalsWindow. Both
	// use the reasons of the metric ticketing_refusals_total, and AcceptErrors.
	Closed  []string `json:"closed,omitempty"`
	Refused []string `json:"refused,omitempty"`

	FullQuotas []string `json:"full_quotas,omitempty"` // the names of the first few
}

// AcceptErrors stands in ProcessVitals.Refused for connections that could not be accepted.
const AcceptErrors = "accept_errors"

// Volatility is why a node could start again without its locks. It is empty if no reason is known, and for a node that
// serves only its own host.
type Volatility string

// The values of a Volatility.
const (
	NoDirectory Volatility = "no_directory"
	InMemory    Volatility = "memory"
	OnOverlay   Volatility = "overlay"
	InContainer Volatility = "container"
)

// VolatileCure cites the manual, because the move to a disk can itself lose the locks.
const VolatileCure = "set it to a directory on a persistent disk or volume; see docs/reference/health.md#volatile-data"

// Predicate completes a sentence about the node's directory.
func (v Volatility) Predicate() string {
	switch v {
	case NoDirectory:
		return "is /dev/null or empty"
	case InMemory:
		return "is in memory (tmpfs)"
	case OnOverlay:
		return "is on an overlay, as in a container without a volume"
	case InContainer:
		return "is part of the container, and not on a volume"
	}
	return "is not persistent" // a value of a later release
}

// The faults of a member's disk, as Health.DiskFault names them.
const (
	DiskHung     = "hung"
	DiskSlow     = "slow"
	SnapshotHung = "snapshot_hung"
)

// HungFile is an access to a file or directory that has not returned.
type HungFile struct {
	Path    string  `json:"path"`
	Effect  string  `json:"effect"` // what follows for the node, as a clause
	Seconds float64 `json:"seconds"`
}

// TypicalVitals are the values that a node has reached for half of VitalsWindow, so that a spike does not count.
type TypicalVitals struct {
	CPUWaitSeconds float64 `json:"cpu_wait_seconds,omitempty"`
	WriteSeconds   float64 `json:"write_seconds,omitempty"`
	CommitSeconds  float64 `json:"commit_seconds,omitempty"`
}

// Link describes how a node reaches another member. The zero value is a perfect link.
type Link struct {
	SilentSeconds    float64 `json:"silent_seconds,omitempty"` // time since the last answer to a hello
	NeverAnswered    bool    `json:"never_answered,omitempty"`
	Disconnected     bool    `json:"disconnected,omitempty"` // there is no connection for Raft
	RoundTripSeconds float64 `json:"round_trip_seconds,omitempty"`

	Fault LinkFault `json:"fault,omitempty"` // empty if hellos succeed and large packets pass
	Error string    `json:"error,omitempty"` // set only with LinkFailed

	// A member that has stopped answering may still show that it runs.
	SendsRaft   bool `json:"sends_raft,omitempty"`
	SendsHellos bool `json:"sends_hellos,omitempty"`

	// Loss is the fraction of the Raft connection's packets that the kernel had to send again within VitalsWindow.
	// LossySeconds counts the seconds in which it did.
	Loss         float64 `json:"loss,omitempty"`
	LossySeconds int     `json:"lossy_seconds,omitempty"`
}

// LinkFault is why a link fails.
type LinkFault string

// The values of a LinkFault.
const (
	LinkRefused     LinkFault = "refused"     // the host refuses the connection
	LinkUnreachable LinkFault = "unreachable" // the host does not answer the dial
	LinkTimedOut    LinkFault = "timed_out"   // the connection is established, but the answer does not come in time
	LinkOnlySmall   LinkFault = "only_small"  // a hello or another large request times out, while one of a few bytes is answered at once
	LinkOtherNode   LinkFault = "other_node"  // the node that answers has another data directory than the member
	LinkFailed      LinkFault = "failed"      // any other error, as of TLS or DNS
)
