// Package turnqueue owns the turns on their way from the event loops to the Raft core, and decides when they go on.
// Package cluster and the simulations use it.
//
// Nobody waits for a periodic renewal, but a commit for each would keep the disks busy. So a turn with nothing else
// waits for the next tick, or for any other turn, and shares its commit. The queue never reorders turns, not even those
// of different loops. To the core, a turn that has waited is just one that was submitted later: it is answered only
// after its commit, and dropped if leadership was lost meanwhile. So the wait shortens no lease. But a client that sends
// a keep only after its renewal is answered can take one tick longer.
package turnqueue

import "ticketing.example/internal/replica"

// MaxWaiting is how many renewals may wait. Each holds a permit of the release lane, of which one user gets 224.
const MaxWaiting = 64

// Queue is a FIFO queue of turns. The zero value is empty. It is not safe for concurrent use.
type Queue struct {
	turns    []replica.Turn
	renewals int  // the periodic renewals in turns
	due      bool // turns must wait no longer
}

// Add appends a turn, and reports whether Take has turns to return.
func (q *Queue) Add(t replica.Turn) (due bool) {
	q.turns = append(q.turns, t)
	q.renewals += t.Renewals
	if t.Renewals == 0 || q.renewals > MaxWaiting {
		q.due = true
	}
	return q.due
}

// Tick makes the waiting turns due.
func (q *Queue) Tick() { q.due = len(q.turns) > 0 }

// Take removes and returns all turns if they are due, and otherwise none. It reuses spare, the previous result.
func (q *Queue) Take(spare []replica.Turn) []replica.Turn {
	clear(spare)
	if !q.due {
		return spare[:0]
	}
	turns := q.turns
	*q = Queue{turns: spare[:0]}
	return turns
}
