package plan

import (
	"slices"
	"testing"

	"ticketing.example/internal/replica"
)

// n1 has missed the replacement of n3, and would take the removal of the new member for done.
func TestAnOutdatedNodeDecidesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		ready   bool
		stopped string
	}{"it is cut off": {}, "it lags": {ready: true}, "no other runs": {stopped: "n2"}} {
		w := healthy(3)
		w.node("n1").Ready, w.node("n1").Status = c.ready, &replica.Status{Applied: 5, Members: slices.Clone(w.status.Members)}
		w.status.Members[2].ID = "second"
		w.replace("new:1", "second")
		w.stop(c.stopped)
		want := removalDue
		if c.stopped != "" {
			want = removalUnknown
		}
		if got := newPlanner(w.Wanted, w.Actual).progressOf(w.Removals[0]); got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}

func TestARemovalIsKeptUntilItIsDone(t *testing.T) {
	w := healthy(3)
	w.replace("new:1", "disk-n3")
	before := Learn(w.Wanted, w.Actual)
	if len(before.Removals) != 1 {
		t.Errorf("before the replacement joins, the pending removals are %+v, want one", before.Removals)
	}
	if len(before.Members) != 2 {
		t.Fatalf("before the replacement joins, the facts have %d members, want 2", len(before.Members))
	}
	if got, want := before.Members[0].ID, "disk-n1"; got != want {
		t.Errorf("before the replacement joins, the first member's ID is %q, want %q", got, want)
	}
	if !before.Bootstrapped {
		t.Error("before the replacement joins, Bootstrapped is false, want true")
	}
	w.joined()
	after := Learn(w.Wanted, w.Actual)
	if len(after.Removals) != 0 {
		t.Errorf("after the replacement joins, the pending removals are %+v, want none", after.Removals)
	}
	if len(after.Members) < 3 {
		t.Fatalf("after the replacement joins, the facts have %d members, want at least 3", len(after.Members))
	}
	if got, want := after.Members[2].ID, "second"; got != want {
		t.Errorf("after the replacement joins, the third member's ID is %q, want %q", got, want)
	}
	if after.CancelledRemovals != nil {
		t.Errorf("after the replacement joins, the cancelled removals are %q, want nil", after.CancelledRemovals)
	}
	w.cutOff("n1 n2 n3")
	if facts := Learn(w.Wanted, w.Actual); len(facts.Removals) != 1 {
		t.Errorf("without an answer: %+v", facts)
	}
}

func TestNewInitialMembers(t *testing.T) {
	for name, change := range map[string]func(*world){
		"":                          func(*world) {},
		"the cluster was seen":      func(w *world) { w.Bootstrapped = true },
		"a node has data":           func(w *world) { w.node("n1").HasData = true },
		"a node cannot be asked":    func(w *world) { w.cutOff("n2") },
		"the removed have a quorum": func(w *world) { w.drop("n2") },
	} {
		w := healthy(3)
		w.wipe("n1 n2")
		w.replace("new:1", "")
		change(w)
		if NeedsNewInitialMembers(w.Wanted, w.Actual) != (name == "") {
			t.Errorf("wrong if %q", name)
		}
	}
}
