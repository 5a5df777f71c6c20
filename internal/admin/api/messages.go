package api

import (
	"fmt"
	"time"

	"ticketing.example/codec"
)

// ClusterChange is the body of a change: which fields it has depends on the
// path.
type ClusterChange struct {
	Name   string `json:"name"`
	Peer   string `json:"peer,omitempty"`
	Client string `json:"client,omitempty"`
}

// ClusterAnswer is the answer to a change. It was done if Error is empty.
type ClusterAnswer struct {
	Error        string `json:"error,omitempty"`
	NotLeader    bool   `json:"not_leader,omitempty"` // then the next two say which node is, if that is known
	Leader       string `json:"leader,omitempty"`
	LeaderClient string `json:"leader_client,omitempty"`
	Unknown      bool   `json:"unknown,omitempty"` // it may be done yet
}

// Keys is what /keys says, as JSON: a page of the held keys.
type Keys struct {
	Held     int   `json:"held"`     // keys in all
	Matching int   `json:"matching"` // of them, those that the filters select
	Offset   int   `json:"offset"`   // of the first of Keys among the matching ones
	Keys     []Key `json:"keys"`
	Shares   []Key `json:"shares,omitempty"` // if one shared key was asked for: its oldest holders
	Paused   bool  `json:"paused,omitempty"` // if one key was asked for: it may have unknown holders from before a crash
}

// Key is a held key. Tokens and owner numbers are strings, because JavaScript rounds large
// numbers.
type Key struct {
	Key                string    `json:"key"`
	Label              string    `json:"label"` // safe to show, as in QueueStatus
	Token              uint64    `json:"token,string"`
	Owner              *uint64   `json:"owner,string,omitempty"`   // nil: not known
	Holder             *Client   `json:"holder,omitempty"`         // nil: not known
	HolderUnknown      string    `json:"holder_unknown,omitempty"` // why Holder is not known, in words
	Granted            time.Time `json:"granted,omitzero"`         // zero: held by an unknown client, in the pause after a crash
	HeldSeconds        float64   `json:"held_seconds"`
	LeftSeconds        float64   `json:"left_seconds"` // until the lease ends
	Waiters            int       `json:"waiters"`
	LongestWaitSeconds float64   `json:"longest_wait_seconds"`
	GaveUp             time.Time `json:"gave_up,omitzero"` // without waiters: when a client last gave up; zero: none has
	Queue              []Waiter  `json:"queue,omitempty"`  // the first waiters, if a single key was asked for

	Name string `json:"name,omitempty"` // that the holder gave itself
	User string `json:"user,omitempty"` // of ACCESS_FILE, by the holder's secret; empty: none, or not known
	Mode
	Holders  int      `json:"holders,omitempty"`  // of a shared key; the other fields describe the oldest
	Set      []string `json:"set,omitempty"`      // all keys, if it belongs to a set
	Kept     bool     `json:"kept,omitempty"`     // the work is done, and the lease runs out on purpose
	Reserved bool     `json:"reserved,omitempty"` // by a set that waits for another key: Token is 0, and the times are of that wait
	Awaits   string   `json:"awaits,omitempty"`   // that key, if a single key was asked for
}

// Mode says how a key is shared. Zero means exclusive.
type Mode struct {
	Limit  int  `json:"limit,omitempty"`  // of a semaphore
	Shared bool `json:"shared,omitempty"` // a read lock
}

// ModeOf translates a limit of the protocol.
func ModeOf(limit int) Mode {
	if limit > 1 && limit != codec.LimitShared {
		return Mode{Limit: limit}
	}
	return Mode{Shared: limit == codec.LimitShared}
}

// GaveUpAgo returns how long ago GaveUp was, by the server's clock; false: no client
// has given up.
func (k *Key) GaveUpAgo() (ago time.Duration, ok bool) {
	if k.GaveUp.IsZero() || k.Granted.IsZero() {
		return 0, false
	}
	return max(0, time.Duration(k.HeldSeconds*float64(time.Second))-k.GaveUp.Sub(k.Granted)), true
}

// Client is a connection that holds or awaits a key.
type Client struct {
	Number  uint32    `json:"number"` // of the connection, in this life of the server
	Address string    `json:"address"`
	Name    string    `json:"name,omitempty"` // in its certificate
	User    string    `json:"user,omitempty"` // of ACCESS_FILE
	Ended   time.Time `json:"ended,omitzero"` // zero while it is connected
}

// Waiter is an attempt in the queue of a key.
type Waiter struct {
	Owner         uint64  `json:"owner,string"`
	Client        *Client `json:"client,omitempty"`
	WaitedSeconds float64 `json:"waited_seconds"`
	LeftSeconds   float64 `json:"left_seconds"` // until its wait ends
	Name          string  `json:"name,omitempty"`
	User          string  `json:"user,omitempty"` // as in Key
	Mode
}

// FreeKey is the body of POST /keys/free.
type FreeKey struct {
	Key   string `json:"key"`
	Token uint64 `json:"token,string"` // nothing happens if another token holds the key
}

// FreeMatching is the body of POST /keys/free-matching. A hold must match each field that is given.
type FreeMatching struct {
	Key       string `json:"key,omitempty"`
	Prefix    string `json:"prefix,omitempty"`
	Holder    string `json:"holder,omitempty"`             // a part of its name, or of its address if it has none
	UpToToken uint64 `json:"up_to_token,string,omitempty"` // LastToken of an earlier answer; 0 frees nothing
}

// Matching is the answer to a FreeMatching.
type Matching struct {
	Holds     int            `json:"holds"`
	First     []Key          `json:"first"`
	Holders   map[string]int `json:"holders"` // holds by name, for up to 1000 names
	LastToken uint64         `json:"last_token,string"`
	Freed     int            `json:"freed"`
	More      bool           `json:"more,omitempty"`   // one request does not free them all: repeat it
	Paused    bool           `json:"paused,omitempty"` // as in Keys
}

// Connections is what /connections says, as JSON.
type Connections struct {
	Open        int          `json:"open"`        // connections in all
	Matching    int          `json:"matching"`    // of them, those that contain the text that was asked for
	Connections []Connection `json:"connections"` // the first of the matching ones: those that wait, then those that do not read

	OldSecret *int `json:"old_secret,omitempty"` // open connections with an old secret; nil from releases up to 0.3.0
}

// Connection is a client that is connected.
type Connection struct {
	Client
	ClientName  string    `json:"client_name,omitempty"` // that the client gave itself
	Started     time.Time `json:"started"`
	AgeSeconds  float64   `json:"age_seconds"`
	Awaits      int       `json:"awaits"`       // attempts that wait
	Awaited     []string  `json:"awaited"`      // labels of their keys, the first few
	UnreadBytes int       `json:"unread_bytes"` // of replies that the client has not read

	OldSecret bool `json:"old_secret,omitempty"` // its secret is not the first of its file, or no longer there
}

// EndConnection is the body of POST /connections/end. Nothing happens if the connection with
// that number has another address.
type EndConnection struct {
	Number  uint32 `json:"number"`
	Address string `json:"address"`
}

// Reload is the body of POST /reload.
type Reload struct {
	PID int `json:"pid,omitempty"` // nothing happens if the node is another process; 0: any
}

// ReloadFailed begins the error of POST /reload if the node has tried, and could not load a file.
const ReloadFailed = "reload failed: "

// ResumeAnswer is the answer to POST /resume.
type ResumeAnswer struct {
	Error  string `json:"error,omitempty"`
	Paused bool   `json:"paused"` // there was a pause, which has ended now
}

// DescribePause says until when no key is granted, and why; empty when there is no
// pause.
func DescribePause(until, now time.Time) string {
	if until.IsZero() {
		return ""
	}
	return fmt.Sprintf("no key is granted until %s (%v left), because the last server crashed and clients may still hold its locks; "+
		"`ticketing resume` cancels the pause", until.Format(time.RFC3339), until.Sub(now).Round(time.Second))
}

// History is what /history says, as JSON: the last hour.
type History struct {
	StepSeconds int        `json:"step_seconds"`
	Samples     []Sample   `json:"samples"`            // oldest first
	Coverage    []Coverage `json:"coverage,omitempty"` // only with ?of=cluster
}

// Sample is a moment of the history. Counts are from the start of the process.
type Sample struct {
	At          int64  `json:"at"` // milliseconds since 1970
	Granted     uint64 `json:"granted"`
	Released    uint64 `json:"released"`
	Expiries    uint64 `json:"expiries"`
	Timeout     uint64 `json:"timeout"`
	Busy        uint64 `json:"busy"`
	Keys        int    `json:"keys"`
	Waiters     int    `json:"waiters"`
	Connections int    `json:"connections"`
}
