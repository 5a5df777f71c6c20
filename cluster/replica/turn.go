package replica

import (
	"errors"
	"iter"
	"time"
)

// ErrNotLeader is wrapped by errors of what only the leader can do.
var ErrNotLeader = errors.New("this node is not the leader")

// Log takes what a server decides. *cluster.Node is one. It answers through the
// Server.
type Log interface {
	// Submit takes a turn. It is called on the goroutine of a loop and never
	// blocks. The turns of one loop come in the order of their Seq. A turn of an
	// epoch that is over is dropped.
	Submit(t Turn)
}

// Gate is a Log that may take extended records. Any other Log gets none.
type Gate interface {
	// ExtendedRecords reports whether every member can apply them. Loops call it for
	// each request, so it takes no lock.
	ExtendedRecords() bool
}

// MixingGate is a Log that may take a RecordGrantMixed, as Gate says for extended records.
type MixingGate interface{ MixedLimits() bool }

// Server serves the clients of a node. *loop.Server is one.
type Server interface {
	// Lead makes the server serve with the replicated state. It may take a while.
	Lead(epoch uint64, s State) error
	// Confirm says that the turns of a loop up to seq are committed, and where they
	// asked for it, that this node led after they were submitted. It never blocks.
	Confirm(loop int, seq uint64)
	// Depose ends the lead of an epoch. It may take a while.
	Depose(epoch uint64, d Deposed)
	// Follow names the client address of the leader, when that is another node;
	// empty when none is known.
	Follow(leader string)
}

// Turn is what one loop's turn decided: the records of its shard, in order. Each
// is submitted once.
type Turn struct {
	Loop  int
	Seq   uint64 // rises by one with each turn submitted by that loop, over the life of the process
	Epoch uint64 // of the lead it was decided under
	// Records belong to the log until the turn is confirmed; then the loop uses the
	// memory again. May be empty.
	Records []byte
	// Read: an answer of this turn shows state without a record of its own (N, T),
	// so the turn must not be confirmed before it is proved that, at a moment after
	// it was submitted, this node still led.
	Read bool
}

// State is the replicated state that a node starts to lead with.
type State struct {
	Counter uint64         // the last token issued
	Keys    iter.Seq[Held] // every held key
	Pause   time.Duration  // no key may be granted for this long, after a recovery
}

// Held is a hold of the replicated state.
type Held struct {
	Key     string // a key set has spaces between its keys
	Token   uint64
	Lease   time.Duration // in all, from the grant to the end
	Elapsed time.Duration // of the lease; it may have ended. Negative: it may have yet to begin
	Terms
}

// Deposed says what is known of the turns of a lead that has ended.
type Deposed struct {
	// Proposed is, by loop, the highest Seq that was ever proposed: whether those
	// turns will be carried out is not known, unless they were confirmed. Turns
	// beyond it will certainly not be.
	Proposed []uint64
	Leader   string // client address of the new leader; empty while it is not known
}
