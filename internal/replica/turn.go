package replica

import (
	"errors"
	"iter"
	"time"
)

// ErrNotLeader is wrapped by the error of an operation that only the leader can perform.
var ErrNotLeader = errors.New("this node is not the leader")

// ErrWaiting means that a new cluster does not serve yet, and that the order to bootstrap it may be repeated.
var ErrWaiting = errors.New("waiting")

// Log replicates a server's decisions, and reports the outcome by calling the Server. *cluster.Node implements it.
type Log interface {
	// Submit queues a turn. It is called on a loop's goroutine and never blocks. Each loop submits its turns
	// in Seq order. A turn of a past epoch is dropped.
	Submit(t Turn)
}

// Server serves the clients of a node. *loop.Server implements it.
type Server interface {
	// Lead starts an epoch, a period in which this node serves as leader, from the replicated state. It may block.
	Lead(epoch uint64, s State) error
	// Confirm reports that a loop's turns up to seq are committed and, for those with Read set, that this
	// node still led after they were submitted. It never blocks.
	Confirm(loop int, seq uint64)
	// Depose ends an epoch. It may block.
	Depose(epoch uint64, d Deposed)
	// Follow gives the leader's client address when another node leads, or "" when no leader is known.
	Follow(leader string)
}

// Turn holds an event loop's decisions for one event, such as grants, as records in order. It is submitted once.
type Turn struct {
	Loop  int
	Seq   uint64 // increases by one with each turn that the loop submits, over the life of the process
	Epoch uint64 // the epoch in which the turn was decided
	// Records may be empty. The Log owns the slice until the turn is confirmed; then the loop reuses it.
	Records []byte
	// Read is set if a reply of this turn reveals state without a record of its own, as the frames N (not held) and
	// T (timed out) do. The turn is then confirmed only with proof that this node still led after it was submitted.
	Read bool
	// Renewals is the number of periodic renewals, if the turn has no other record or reply, and otherwise 0. The Log may
	// delay such a turn by a tick, but no later turn of any loop may overtake it.
	Renewals int
}

// State is the replicated state that a node starts to lead with.
type State struct {
	Counter uint64         // the last token issued
	Keys    iter.Seq[Held] // every held key; the holders of a shared key come in token order
	Pause   time.Duration  // no key may be granted for this long, after a recovery

	KeyCount int // about how many keys are held, to size tables in advance; 0 if unknown
}

// Held is a granted lock in the replicated state.
type Held struct {
	Key     string // several keys granted together are separated by spaces
	Token   uint64
	Lease   time.Duration // total duration from the grant to the expiry
	Elapsed time.Duration // time since the lease began; it may exceed Lease, or be negative if the lease may not have begun
	Terms
}

// Deposed describes the turns of an ended epoch for which Confirm was not called.
type Deposed struct {
	// Proposed is each loop's highest Seq that was proposed to Raft. Unconfirmed turns up to it may or may not
	// commit. Later turns certainly will not.
	Proposed []uint64
	Leader   string // the new leader's client address; empty while unknown
}

// MaxWaitingRenewals is how many may wait in a TurnQueue. Each holds a permit of the release lane, of which one user gets 224.
const MaxWaitingRenewals = 64

// TurnQueue has the turns on their way from the event loops to the Raft core, and decides when they go on. The zero
// value is empty. It is not safe for concurrent use.
//
// Nobody waits for a periodic renewal, but a commit for each would keep the disks busy. So a turn with nothing else
// waits for the next tick, or for any other turn, and shares its commit. The queue never reorders turns, not even those
// of different loops. To the core, a turn that has waited is just one that was submitted later: it is answered only
// after its commit, and dropped if leadership was lost meanwhile. So the wait shortens no lease. But a client that sends
// a keep only after its renewal is answered can take one tick longer.
type TurnQueue struct {
	turns    []Turn
	renewals int  // the periodic renewals in turns
	due      bool // turns must wait no longer
}

// Add appends a turn, and reports whether Take has turns to return.
func (q *TurnQueue) Add(t Turn) (due bool) {
	q.turns = append(q.turns, t)
	q.renewals += t.Renewals
	if t.Renewals == 0 || q.renewals > MaxWaitingRenewals {
		q.due = true
	}
	return q.due
}

// Tick makes the waiting turns due.
func (q *TurnQueue) Tick() { q.due = len(q.turns) > 0 }

// Take removes and returns all turns if they are due, and otherwise none. It reuses spare, the previous result.
func (q *TurnQueue) Take(spare []Turn) []Turn {
	clear(spare)
	if !q.due {
		return spare[:0]
	}
	turns := q.turns
	*q = TurnQueue{turns: spare[:0]}
	return turns
}
