package plan

import (
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/replica"
)

// votes lists a node that was added, has a vote and is ready.
func (w *world) votes(name string) {
	w.add(name, name+":1")
	w.status.Members = append(w.status.Members, replica.Member{Name: name, Peer: name + ":1", ID: "disk-" + name, Voter: true, Health: &replica.Health{}})
	w.node(name).Report = Report{MemberID: "disk-" + name, HasData: true, Running: true, Ready: true, Status: w.status}
}

// hear gives some nodes a status of their own, with this health of a member.
func (w *world) hear(witnesses, member string, health *replica.Health) {
	w.each(witnesses, func(s *State) {
		s.Status = new(*s.Status)
		s.Status.Members = slices.Clone(s.Status.Members)
		s.Status.Members[slices.IndexFunc(s.Status.Members, func(m replica.Member) bool { return m.Name == member })].Health = health
	})
}

func TestAMemberThatNobodyReaches(t *testing.T) {
	const held = "n3: not removed yet: it still works, and "
	silentFor := func(seconds float64) *replica.Health { return &replica.Health{SilentSeconds: seconds} }
	replace := func(w *world) { w.remove("n3"); w.votes("n4") }
	// n3 was added once, and the other two move to new hosts under their names.
	moveOthers := func(w *world) {
		w.Wanted.Nodes[2].InitialMembers = nil
		w.remove("n1 n2")
		w.add("n1", "new:1")
		w.add("n2", "new:2")
	}
	for _, c := range []struct {
		name    string
		change  func(*world)
		steps   string
		blamed  string // for their firewalls
		problem string // a part of the outcomes; empty: none but the blamed
	}{
		{"a new node is reached", replace, "remove n3", "", ""},
		{"by one member", func(w *world) { replace(w); w.hear("n1", "n4", nil) }, "remove n3", "", ""},
		{"by none", func(w *world) { replace(w); w.hear("n1 n2", "n4", nil) }, "", "n4", held + "n4 has not joined yet"},
		{"and its own view is the latest", func(w *world) { replace(w); w.hear("n1 n2", "n4", nil); w.status.Applied++ }, "", "n4", held},
		{"no longer", func(w *world) { replace(w); w.hear("n1 n2", "n4", silentFor(lostAfterSeconds)) }, "", "n4", held},
		{"a moment ago", func(w *world) { replace(w); w.hear("n1 n2", "n4", silentFor(lostAfterSeconds-0.1)) }, "remove n3", "", ""},
		{"it votes, and cannot talk to one member", func(w *world) { replace(w); w.node("n4").Ready = false }, "", "", held + "n4 has not joined yet"},
		{"it is neither ready nor reached", func(w *world) { replace(w); w.node("n4").Ready = false; w.hear("n1 n2", "n4", nil) }, "", "n4", "n4: not ready; "},
		{"its firewall keeps ssh out too", func(w *world) { replace(w); w.hear("n1 n2", "n4", nil); w.cutOff("n4") }, "", "", held},
		{"an added member that is down holds nothing back", func(w *world) { replace(w); w.hear("n1 n2", "n4", silentFor(60)); w.cutOff("n4") },
			"remove n3", "", "n4: unreachable"},
		{"unless it has exited after this run started it", func(w *world) { replace(w); w.stop("n4"); w.node("n4").Started = true }, "stop n4", "", "n3: not removed yet"},
		{"or restarted it", func(w *world) { replace(w); w.stop("n4"); w.node("n4").Restarted = true }, "", "", "n3: not removed yet"},
		{"or has failed to start", func(w *world) { replace(w); w.stop("n4"); w.node("n4").Failed = "disk full" }, "", "", "n3: not removed yet"},
		{"or its host was lost since", func(w *world) { replace(w); w.cutOff("n4"); w.node("n4").Started = true }, "", "", "n3: not removed yet"},
		{"a lost member goes all the same", func(w *world) { replace(w); w.hear("n1 n2", "n4", nil); w.hear("n1 n2 n4", "n3", nil) }, "remove n3", "n4", ""},
		{"it has taken a member's name, and the next one stays", func(w *world) {
			w.remove("n2")
			w.add("n2", "new:1")
			w.Wanted.Nodes[1].InitialMembers = nil
			w.hear("n1", "n3", nil)
		}, "", "n3", "n2: not removed yet: it still works, and n3 has not joined yet"},
		{"the cluster shrinks to one added node", func(w *world) { w.votes("n4"); w.remove("n1 n2 n3") }, "remove n1, remove n2, remove n3", "", ""},
		{"all that could reach it are being replaced", moveOthers, "remove n1, add n1, start n1, remove n2, add n2, start n2", "", ""},
		{"by nodes that need their slots", func(w *world) {
			w.Wanted.Nodes[2].InitialMembers = nil
			w.remove("n1 n2")
			w.add("n4", "n4:1")
			w.add("n5", "n5:1")
			w.takeSlots()
		}, "remove n1, add n4, start n4, remove n2, add n5, start n5", "", ""},
		{"one of them still runs on a listed host", func(w *world) {
			old := w.node("n2")
			moveOthers(w)
			w.Wanted.Nodes[2].Peer, w.Actual.Nodes["n2"] = "n2:1", old
			w.hear("n2", "n3", nil)
		}, "", "n3", "n1: not removed yet: it still works, and n3 has not joined yet"},
		{"the others stay, and ssh does not reach them", func(w *world) { replace(w); w.cutOff("n1 n2") }, "", "", held + "n4 has not joined yet"},

		{"an initial member", func(w *world) { w.hear("n1 n2", "n3", nil) }, "", "n3", ""},
		{"holds no restart back", func(w *world) { w.hear("n1 n2", "n3", nil); w.outdate("n1 n2 n3") }, "restart n2, restart n3, restart n1", "n3", ""},
		{"nor a new member", func(w *world) { w.hear("n1 n2", "n3", nil); w.add("n4", "n4:1") }, "add n4, start n4", "n3", ""},
		{"a restart gives a member its new address", func(w *world) {
			w.Wanted.Nodes[2].Peer = "new:1"
			w.outdate("n3")
			w.hear("n1 n2", "n3", silentFor(60))
		}, "restart n3", "", ""},
		{"a stopped member is started", func(w *world) { w.hear("n1 n2", "n3", nil); w.stop("n3") }, "start n3", "", ""},
		{"the others tell no status", func(w *world) { w.each("n1 n2", func(s *State) { s.Status = nil }) }, "", "", ""},
		{"no node does", func(w *world) { w.each("n1 n2 n3", func(s *State) { s.Status = nil }) }, "", "", ""},
		{"the only witness is cut off itself", func(w *world) { w.hear("n2", "n1", nil); w.node("n2").Ready = false; w.cutOff("n3") }, "", "", "n2: not ready"},
		{"an installation on one host", func(w *world) { w.hear("n1 n2 n3", "n2", nil); w.alone() }, "", "", ""},
	} {
		w := healthy(3)
		c.change(w)
		steps, outcomes := Preview(w.Wanted, w.Actual)
		var blamed []string
		problems := ""
		for _, o := range outcomes {
			if !o.OK && strings.Contains(o.Text, "peer port "+o.Name+":1: open its host's firewall") {
				blamed = append(blamed, o.Name)
			}
			if !o.OK && !strings.HasPrefix(o.Text, "serves; no other member reaches") {
				problems += o.Name + ": " + o.Text + "\n"
			}
		}
		if got := summary(steps); got != c.steps {
			t.Errorf("%s: the steps are %q, want %q", c.name, got, c.steps)
		}
		if got := strings.Join(blamed, " "); got != c.blamed {
			t.Errorf("%s: the nodes whose firewall is blamed are %q, want %q; outcomes: %+v", c.name, got, c.blamed, outcomes)
		}
		if c.problem == "" && problems != "" {
			t.Errorf("%s: the problems are %q, want none", c.name, problems)
		}
		if !strings.Contains(problems, c.problem) {
			t.Errorf("%s: the problems are %q, want them to contain %q", c.name, problems, c.problem)
		}
	}
}

// Members that have just started have not asked each other yet.
func TestASilentPeerPortIsAwaited(t *testing.T) {
	w := healthy(3)
	w.each("n1 n2 n3", func(s *State) { s.Installed = true })
	w.hear("n1 n2", "n3", &replica.Health{SilentSeconds: maxSilentSeconds})
	steps := Next(w.Wanted, w.Actual)
	if got, want := summary(steps), "wait n3"; got != want {
		t.Fatalf("the next steps are %q, want %q", got, want)
	}
	if !steps[0].Brief {
		t.Fatalf("the first step is %+v, want a brief wait", steps[0])
	}
	w.RecordTimeout(steps[0].On)
	if steps := Next(w.Wanted, w.Actual); steps != nil {
		t.Errorf("after the wait: %+v", steps)
	}
}

// The witnesses may not know yet that the member of this name was replaced.
func TestAnEarlierMembersAnswerDoesNotCount(t *testing.T) {
	w := healthy(3)
	w.remove("n3")
	w.votes("n4")
	w.each("n1 n2 n4", func(s *State) { s.Installed = true })
	w.hear("n1 n2", "n4", &replica.Health{})
	w.each("n1 n2", func(s *State) { s.Status.Members[3].ID = "earlier" })
	w.status.Applied++
	if steps := Next(w.Wanted, w.Actual); steps != nil {
		t.Errorf("the next steps are %+v, want none", steps)
	}
}
