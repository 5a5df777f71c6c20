package replica

import (
	"slices"
	"testing"
)

func TestRenewalsWaitInOrderUntilTheyAreDue(t *testing.T) {
	var q TurnQueue
	var taken []Turn
	add := func(seq uint64, renewals int, wantDue bool) {
		t.Helper()
		if due := q.Add(Turn{Loop: int(seq % 2), Seq: seq, Renewals: renewals}); due != wantDue {
			t.Errorf("after turn %d, the queue is due: %v", seq, due)
		}
	}
	wantTaken := func(want ...uint64) {
		t.Helper()
		taken = q.Take(taken)
		if !slices.EqualFunc(taken, want, func(t Turn, seq uint64) bool { return t.Seq == seq }) {
			t.Errorf("took %v, want %v", taken, want)
		}
	}

	q.Tick() // a tick before a renewal does not count
	add(1, 1, false)
	wantTaken()
	q.Tick()
	wantTaken(1)

	add(2, 1, false)
	add(3, 0, true) // any other request
	add(4, 1, true)
	wantTaken(2, 3, 4)

	add(5, 60, false)
	add(6, 4, false)
	wantTaken()
	add(7, 1, true) // the 65th
	wantTaken(5, 6, 7)
	wantTaken()
}
