package shard

import (
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/lease"
)

// Session names a client's connection: a dense slot on its home loop, and a
// generation that tells the slot's successive users apart. A shard only
// compares it and uses loop and slot to find the session's waiters.
type Session struct {
	Slot uint32
	Loop uint16 // below Config.Loops
	Gen  uint16
}

// Attempt is one acquire (§3). The shard keeps nothing of it but copies.
type Attempt struct {
	Key          []byte // 1..128 bytes (§2), checked by the caller
	Hash         uint64 // of Key; the same function for every command
	Owner        uint64 // opaque, comes back with the outcome
	Session      Session
	Connection   uint32 // the number of its connection, for operators
	WaitSeconds  uint8  // 0: at once or not at all
	LeaseSeconds uint8  // 1..250, checked by the caller

	Limit  uint16        // holders that may share the key; 0 and 1: exclusive
	Wait   time.Duration // in addition to WaitSeconds
	Set    []byte        // nil, or 2 to 16 ascending keys with spaces between them; Key is the first
	Client replica.Client
	Tag    uint8 // opaque, comes back in events

	Waited    time.Duration // by earlier attempts of the same caller: it queues as if it had come so much earlier
	MixLimits bool          // join semaphore holders of any limit
}

func (a *Attempt) wait() time.Duration { return lease.Seconds(a.WaitSeconds) + a.Wait }

// Outcome is the outcome of a request. Its zero value is none.
type Outcome uint8

const (
	Granted     Outcome = iota + 1 // holds the key until release or lease end
	TimedOut                       // the wait ran out, or was 0 and the key was not free
	Parked                         // waits; the outcome follows as an event
	BusyQueue                      // refused: the key has MaxWaiters waiters
	BusyWaiters                    // refused: the admission of waiters in all is closed
	BusyKeys                       // refused: a new key, and the admission of keys is closed
	BusyTokens                     // refused: tokens have run out (§5)

	// Outcomes that a loop gives, not the shard.
	BusyInFlight // refused: too many acquires are in flight
	BusyState    // refused: the state for the next start cannot be written
	Released     // the token held the key and no longer does
	Extended     // the lease of the token ends when the client has asked for
	NotHeld      // the token does not hold the key, or its lease is not extended
	Undone       // not executed, because the node lost the lead
	MaybeDone    // executed by a leader that lost the lead, and perhaps never committed

	Pending     // other shards have a say; the first answer follows as an event
	Unavailable // TimedOut because of the pause after a crash; only for attempts with a Client

	// More outcomes that a loop gives.
	Cancelled   // the attempt, if there was one, is withdrawn
	OtherKeys   // the token holds a named key, but was granted for other keys
	Unsupported // refused: a member of the cluster could not apply the record; also from the shard

	AboveMaxHold // the token holds the key, but the extension is too long
	NotStored    // the extension needs the state directory, which cannot be written, or a place in a full quota
	Inspected
	BusyQuota // refused: the quota of the key's prefix is full
)

var outcomeNames = [...]string{
	Granted: "granted", TimedOut: "timed_out", Parked: "parked", BusyQueue: "busy_queue",
	BusyWaiters: "busy_waiters", BusyKeys: "busy_keys", BusyTokens: "busy_tokens", BusyInFlight: "busy_in_flight", BusyState: "busy_state",
	Released: "released", Extended: "extended", NotHeld: "not_held", Undone: "undone", MaybeDone: "maybe_done",
	Pending: "pending", Unavailable: "unavailable", Cancelled: "cancelled", OtherKeys: "other_keys", Unsupported: "unsupported",
	AboveMaxHold: "above_max_hold", NotStored: "not_stored", Inspected: "inspected", BusyQuota: "busy_quota",
}

// String returns the outcome's name as metrics and logs spell it.
func (o Outcome) String() string {
	if int(o) < len(outcomeNames) && outcomeNames[o] != "" {
		return outcomeNames[o]
	}
	return "none"
}
