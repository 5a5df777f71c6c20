package replica

import (
	"time"

	"ticketing.example/internal/histogram"
)

// Status is what a node knows of its cluster, as JSON.
type Status struct {
	Cluster      string `json:"cluster"`
	Node         string `json:"node"`
	Role         string `json:"role"`          // leader, follower or learner
	Serving      bool   `json:"serving"`       // leads and executes requests
	Term         uint64 `json:"term"`          // number of the present lead
	Leader       string `json:"leader"`        // name; empty: none is known
	LeaderClient string `json:"leader_client"` // where its clients connect

	Commit        uint64 `json:"commit"`         // index of the last entry known to be agreed on
	Applied       uint64 `json:"applied"`        // index of the last entry whose effect is in the state
	SnapshotIndex uint64 `json:"snapshot_index"` // of the last snapshot; the log begins behind it
	Keys          int    `json:"keys"`           // held, in the replicated state
	Token         uint64 `json:"token"`          // the last that was granted

	NotReady   string   `json:"not_ready,omitempty"`   // why the node cannot take part in a quorum
	QuorumLost bool     `json:"quorum_lost,omitempty"` // too few voters answer to elect a leader
	Mismatches []string `json:"mismatches,omitempty"`  // settings that differ between members, with their values
	// PauseSeconds is for how long no key is granted, after a recovery.
	PauseSeconds float64 `json:"pause_seconds,omitempty"`
	// ExtendedRecords: every member supports key sets, limits and holder names.
	ExtendedRecords bool `json:"extended_records"`
	// CertificateExpires is when other nodes stop accepting this one's certificate; zero without TLS.
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`

	Members []Member `json:"members"`
	Counts  Counts   `json:"counts"`
	// Fsync is how long writes to the log took until they were on the disk.
	Fsync histogram.Durations `json:"-"`
	// Hashes are of the state at indexes that nodes have in common: where two
	// nodes have a hash for one index, it is the same. The first is of Applied.
	Hashes []StateHash `json:"hashes,omitempty"`
}

// Member is one node of the cluster.
type Member struct {
	Name   string `json:"name"`
	ID     string `json:"id"` // of its disk, 16 hex digits; empty: it was added and has not come yet
	Peer   string `json:"peer"`
	Client string `json:"client"`
	Voter  bool   `json:"voter"` // false: it still catches up
	// What the leader knows: whether it heard of the member lately, and how far
	// the member's log has come. Unknown to others.
	Active *bool   `json:"active,omitempty"`
	Match  *uint64 `json:"match,omitempty"`
	// Health is what the member has told the node that is asked. Nil: nothing yet.
	Health *Health `json:"health,omitempty"`

	Slot     *uint8    `json:"slot,omitempty"`     // for protocol 3; nil: none, or not known
	Settings *Settings `json:"settings,omitempty"` // nil: not known
	Unfit    string    `json:"unfit,omitempty"`    // why its settings keep it from serving clients

	ReloadError string `json:"reload_error,omitempty"` // why its last reload of secrets and certificates failed
}

// Settings are those that should be equal on all members.
type Settings struct {
	Auth           bool   `json:"auth"` // clients need a secret
	MaxHoldSeconds int64  `json:"max_hold_seconds"`
	Access         string `json:"access,omitempty"` // a digest of the rules of ACCESS_FILE; empty: none

	// These are empty for releases up to 0.3.0, and are then not compared.
	AdminRequireToken string `json:"admin_require_token,omitempty"` // true or false; also empty without an admin port
	ClientTLS         string `json:"client_tls,omitempty"`          // off, on or mutual
}

// Health is how a member does. Nodes ask each other for it all the time.
type Health struct {
	SilentSeconds float64 `json:"silent_seconds"` // since its last answer; 0 for the node that is asked
	Behind        uint64  `json:"behind"`         // entries of the log that were agreed on and that it had not applied
	WriteSeconds  float64 `json:"write_seconds"`  // how long its disk takes for a write, as a rule; 0: not known yet
	DiskFree      uint64  `json:"disk_free"`      // bytes, where its data is
	DiskSize      uint64  `json:"disk_size"`      // bytes; 0: not known
}

// Counts count from the start of the process.
type Counts struct {
	Proposals uint64 `json:"proposals"` // entries this node proposed as leader
	Turns     uint64 `json:"turns"`     // turns of loops that were in them
	Reads     uint64 `json:"reads"`     // asked a majority whether it still leads
	Dropped   uint64 `json:"dropped"`   // turns that were never proposed, for the lead was lost
	Elections uint64 `json:"elections"` // won by this node
	Leaders   uint64 `json:"leaders"`   // changes of the leader it has seen
	Misfits   uint64 `json:"misfits"`   // entries that did not fit the state: defects
	Snapshots uint64 `json:"snapshots"` // written
}

// StateHash is the hash of the state after the entry at Index.
type StateHash struct {
	Index uint64 `json:"index"`
	Hash  string `json:"hash"` // 16 hex digits
}
