package replica

import (
	"time"

	"ticketing.example/internal/base/histogram"
)

// Status is a node's view of its cluster, as the admin endpoint reports it.
type Status struct {
	Cluster      string `json:"cluster"`
	Node         string `json:"node"`
	Role         string `json:"role"`    // leader, follower or learner
	Serving      bool   `json:"serving"` // the node leads and executes requests
	Term         uint64 `json:"term"`
	Leader       string `json:"leader"`        // the leader's name; empty if unknown
	LeaderClient string `json:"leader_client"` // the leader's client address

	Commit        uint64 `json:"commit"`         // Raft commit index
	Applied       uint64 `json:"applied"`        // index of the last applied entry
	SnapshotIndex uint64 `json:"snapshot_index"` // index of the last snapshot on disk
	Keys          int    `json:"keys"`           // held keys in the replicated state
	Token         uint64 `json:"token"`          // the last token granted

	NotReady   string   `json:"not_ready,omitempty"`   // why the node cannot take part in a quorum
	QuorumLost bool     `json:"quorum_lost,omitempty"` // too few voters answer to elect a leader
	Mismatches []string `json:"mismatches,omitempty"`  // settings that differ between members, with their values
	// WaitsFor says why a node without data is in no cluster yet. ReadyForInit is set if only an operator's order is missing.
	WaitsFor     string `json:"waits_for,omitempty"`
	ReadyForInit bool   `json:"ready_for_init,omitempty"`
	// PauseSeconds is how much longer no key is granted after a disaster recovery.
	PauseSeconds float64 `json:"pause_seconds,omitempty"`
	// CertificateExpires is when other nodes stop accepting this one's certificate; zero without TLS.
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`
	// CertificateWarnings name the members' certificates that are due for renewal, expired or not accepted, with the cure.
	CertificateWarnings []string `json:"certificate_warnings,omitempty"`

	Members []Member `json:"members"`
	Counts  Counts   `json:"counts"`
	// Fsync is the histogram of the log's sync durations.
	Fsync histogram.Durations `json:"-"`
	// Commits is the histogram of the time from a proposal of this node to its commit.
	Commits histogram.Durations `json:"-"`
	// Hashes are hashes of the replicated state, for comparing nodes: at equal indexes they must be equal.
	// The first is at Applied, and the others at checkpoints that all nodes share.
	Hashes []StateHash `json:"hashes,omitempty"`
}

// Member is one node of the cluster.
type Member struct {
	Name   string `json:"name"`
	ID     string `json:"id"` // Raft ID as 16 hex digits; empty if the member was added but has not joined
	Peer   string `json:"peer"`
	Client string `json:"client"`
	Voter  bool   `json:"voter"` // false while the member catches up
	// Active and Match are set only by the leader: whether it heard from the member recently, and the
	// member's last replicated index.
	Active *bool   `json:"active,omitempty"`
	Match  *uint64 `json:"match,omitempty"`
	// Health is the member's last report to this node, or nil before the first.
	Health *Health `json:"health,omitempty"`

	Slot     *uint8    `json:"slot,omitempty"`     // index in a protocol 3 client's address list; nil if none or unknown
	Settings *Settings `json:"settings,omitempty"` // nil if unknown
	Unfit    string    `json:"unfit,omitempty"`    // why its settings keep it from serving clients

	ReloadError string `json:"reload_error,omitempty"` // why its last reload of secrets and certificates failed

	// JustBack means that the reporting node has heard from it for only a few seconds, as after a start of either.
	JustBack bool `json:"just_back,omitempty"`
	// SecondCluster means that the node at its address belongs to another cluster, which may grant the same keys.
	SecondCluster bool `json:"second_cluster,omitempty"`

	// Vitals is the member's report for `ticketing health`; nil while it does not answer.
	Vitals *Vitals `json:"vitals,omitempty"`
}

// Settings are those that should be equal on all members.
type Settings struct {
	Auth           bool   `json:"auth"` // clients need a secret
	MaxHoldSeconds int64  `json:"max_hold_seconds"`
	Access         string `json:"access,omitempty"` // a digest of the rules of ACCESS_FILE; empty: none

	AdminRequireToken string `json:"admin_require_token,omitempty"` // true or false; empty without an admin port
	ClientTLS         string `json:"client_tls,omitempty"`          // off, on or mutual
}

// Health is a member's condition, which nodes exchange continually.
type Health struct {
	SilentSeconds float64 `json:"silent_seconds"` // time since its last answer; 0 for the reporting node
	Behind        uint64  `json:"behind"`         // committed entries that it had not applied
	WriteSeconds  float64 `json:"write_seconds"`  // median duration of a disk write; 0 if not known yet
	DiskFree      uint64  `json:"disk_free"`      // free bytes on its data directory's file system
	DiskSize      uint64  `json:"disk_size"`      // bytes; 0 if unknown

	// The remaining fields are unset while the member does not answer.
	CommitSeconds    float64  `json:"commit_seconds,omitempty"`     // mean time to commit its proposals of the last 10 s
	RoundTripSeconds float64  `json:"round_trip_seconds,omitempty"` // network round trip from the reporting node
	CPUWaitSeconds   *float64 `json:"cpu_wait_seconds,omitempty"`   // recent mean wait for a CPU

	WritingSeconds  *float64 `json:"writing_seconds,omitempty"`  // age of the log write in flight; 0 if there is none
	SnapshotSeconds *float64 `json:"snapshot_seconds,omitempty"` // likewise for the write of its own snapshot
	StallSeconds    *float64 `json:"stall_seconds,omitempty"`    // for how long log writes have kept taking 1 s or more
	DiskFault       string   `json:"disk_fault,omitempty"`       // hung, slow or snapshot_hung; empty if none is known
}

// Counts are counters since the start of the process.
type Counts struct {
	Proposals uint64 `json:"proposals"` // entries this node proposed as leader
	Turns     uint64 `json:"turns"`     // turns (an event loop's decisions for one event) in those entries
	Reads     uint64 `json:"reads"`     // read index requests
	Dropped   uint64 `json:"dropped"`   // turns never proposed because leadership was lost
	Elections uint64 `json:"elections"` // elections won by this node
	Leaders   uint64 `json:"leaders"`   // leader changes seen
	Misfits   uint64 `json:"misfits"`   // entries that contradicted the state, which indicates a defect
	Snapshots uint64 `json:"snapshots"` // snapshots written
}

// StateHash is the hash of the state after the entry at Index.
type StateHash struct {
	Index uint64 `json:"index"`
	Hash  string `json:"hash"` // 16 hex digits
}
