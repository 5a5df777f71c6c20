package plan

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	_ "ticketing.example/internal/test/seed" // every run draws the same
)

// From any state a plan ends, and takes no step that it must never take.
func TestAnyState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := healthy(rapid.IntRange(3, 5).Draw(t, "size"))
		w.Bootstrapped = true
		replaced := rapid.Bool().Draw(t, "replaced")
		if replaced {
			w.replace(rapid.SampledFrom([]string{"n3:1", "new:1"}).Draw(t, "peer"), rapid.SampledFrom([]string{"", "disk-n3"}).Draw(t, "id"))
			w.joined()
		}
		usable := 0 // nodes that can vote once they are started
		for _, n := range w.Wanted.Nodes {
			rapid.SampledFrom([]func(string){w.outdate, w.outdate, w.stop, w.wipe, w.cutOff}).Draw(t, n.Name)(n.Name)
			if w.node(n.Name).HasData {
				usable++
			}
		}
		steps, outcomes := Preview(w.Wanted, w.Actual)
		for _, step := range steps {
			if step.Action == Add {
				usable++
			}
			switch state := w.node(step.On); {
			case step.Action == Start && !state.HasData && w.Wanted.Nodes[step.On[1]-'1'].InitialMembers != nil:
				t.Fatalf("an empty initial member starts: %s", summary(steps))
			case step.Action == Restart && usable-1 <= len(w.Wanted.Nodes)/2:
				t.Fatalf("a restart costs the quorum: %s", summary(steps))
			case step.Action == Remove && w.node("n3").MemberID == "second":
				t.Fatalf("the replacement is removed: %s", summary(steps))
			}
		}
		if usable == len(w.Wanted.Nodes) && slices.ContainsFunc(outcomes, func(o Outcome) bool { return !o.OK }) {
			t.Fatalf("a sound cluster does not converge: %+v", outcomes)
		}
	})
}

// Whatever is removed and added, the working voters are never fewer than wanted, save one that makes way.
func TestAnyChangeKeepsItsVotes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := healthy(3)
		for i, name := range []string{"n2", "n3"} {
			if rapid.Bool().Draw(t, "remove") {
				w.remove(name)
			}
			added := rapid.SampledFrom([]string{"", name, fmt.Sprint("new", i)}).Draw(t, "add")
			if added != "" && !slices.ContainsFunc(w.Wanted.Nodes, func(n Node) bool { return n.Name == added }) {
				w.add(added, added+":2")
				rapid.SampledFrom([]func(string){w.wipe, w.cutOff}).Draw(t, "host")(added)
			}
		}
		if rapid.Bool().Draw(t, "protocol 3") {
			w.takeSlots()
		}
		steps, _ := Preview(w.Wanted, w.Actual)
		voters, least := 3, min(3, len(w.Wanted.Nodes))
		for _, step := range steps {
			voters += map[Action]int{Start: 1, Remove: -1}[step.Action]
			if voters < least-1 {
				t.Fatalf("%d voters in: %s", voters, summary(steps))
			}
		}
		if voters < least {
			t.Fatalf("%d voters after: %s", voters, summary(steps))
		}
	})
}
