package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"ticketing.example/internal/replica"
	_ "ticketing.example/internal/test/seed" // every run draws the same
)

// world is the input of the planner. All running nodes share one status.
type world struct {
	Wanted
	Actual
	status *replica.Status
}

// healthy returns a cluster of n1, n2... that n1 leads.
func healthy(size int) *world {
	w := &world{Wanted{Revisions: []string{"a", "b"}}, Actual{map[string]*State{}, map[string]string{}}, &replica.Status{Applied: 9, Leader: "n1"}}
	var names []string
	for i := range size {
		names = append(names, fmt.Sprint("n", i+1))
	}
	for _, name := range names {
		w.Wanted.Nodes = append(w.Wanted.Nodes, Node{Name: name, Peer: name + ":1", InitialMembers: names})
		w.status.Members = append(w.status.Members, replica.Member{Name: name, Peer: name + ":1", ID: "disk-" + name, Voter: true, Health: &replica.Health{}})
		w.Actual.Nodes[name] = &State{Report: Report{Revision: Revision{1, "a"}, MemberID: "disk-" + name, HasData: true, Running: true, Ready: true, Status: w.status}}
	}
	return w
}

func (w *world) node(name string) *State { return w.Actual.Nodes[name] }

func (w *world) each(names string, f func(*State)) {
	for name := range strings.FieldsSeq(names) {
		f(w.node(name))
	}
}

func (w *world) outdate(names string) {
	w.each(names, func(s *State) { s.Outdated = []string{"LOOPS"} })
}
func (w *world) cutOff(names string) {
	w.each(names, func(s *State) { *s = State{Unreachable: "down"} })
}
func (w *world) wipe(names string) { w.each(names, func(s *State) { *s = State{} }) }
func (w *world) stop(names string) {
	w.each(names, func(s *State) { s.Running, s.Ready, s.Status, s.Outdated = false, false, nil, nil })
}

func (w *world) drop(name string) {
	w.Wanted.Nodes = slices.DeleteFunc(w.Wanted.Nodes, func(n Node) bool { return n.Name == name })
}

// replace has an empty host take the place of n3. id is what the directory knows of the old one.
func (w *world) replace(peer, id string) {
	w.Wanted.Nodes[2], w.Removals = Node{Name: "n3", Peer: peer}, []Removal{{"n3", "n3:1", id}}
	w.wipe("n3")
}

// joined has the replacement be the member already.
func (w *world) joined() {
	w.status.Members[2].ID, w.status.Members[2].Peer = "second", w.Wanted.Nodes[2].Peer
	w.node("n3").Report = Report{MemberID: "second", HasData: true, Running: true, Ready: true, Status: w.status}
}

// recovered has the last node be the only one with data, after the first nodes have bootstrapped the cluster.
func (w *world) recovered(initialMembers int) {
	for i := range w.Wanted.Nodes {
		n, m := &w.Wanted.Nodes[i], &w.status.Members[i]
		if n.InitialMembers = n.InitialMembers[:initialMembers]; i >= initialMembers {
			n.InitialMembers = nil
		}
		if i < len(w.Wanted.Nodes)-1 {
			w.wipe(n.Name)
			m.ID, m.Voter = "", false
		}
	}
}

// remove takes members out of the directory, which knows their ids.
func (w *world) remove(names string) {
	for name := range strings.FieldsSeq(names) {
		w.drop(name)
		w.Removals = append(w.Removals, Removal{name, name + ":1", "disk-" + name})
	}
}

// add lists a node that joins, on an empty host.
func (w *world) add(name, peer string) {
	w.Wanted.Nodes, w.Actual.Nodes[name] = append(w.Wanted.Nodes, Node{Name: name, Peer: peer}), &State{}
}

// takeSlots has all nodes serve protocol 3.
func (w *world) takeSlots() {
	for i := range w.Wanted.Nodes {
		w.Wanted.Nodes[i].TakesSlot = true
	}
}

// nameAgain has a later command name n3, after its removal. Its host is as it was.
func (w *world) nameAgain(id string) {
	w.Wanted.Nodes[2], w.Removals = Node{Name: "n3", Peer: "n3:1", MayStay: true}, []Removal{{"n3", "n3:1", id}}
}

// stuck has a node run that was added, and reaches no peer.
func (w *world) stuck(name, peer string) {
	w.add(name, peer)
	w.node(name).Running = true
	w.status.Members = append(w.status.Members, replica.Member{Name: name, Peer: peer})
}

func (w *world) alone() { w.LocalOnly, w.Wanted.Nodes = true, w.Wanted.Nodes[:1] }

func summary(steps []Step) string {
	var words []string
	for _, step := range steps {
		switch step.Action {
		case Reload:
		case Add, Remove:
			words = append(words, string(step.Action)+" "+step.Member.Name)
		default:
			words = append(words, string(step.Action)+" "+step.On)
		}
	}
	return strings.Join(words, ", ")
}

// Only a run that sees all hosts, and knows of no cluster, gives the order to bootstrap.
func TestOnlyANewClusterIsInitialized(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   bool
	}{
		"a new cluster":           {func(*world) {}, true},
		"the directory knows one": {func(w *world) { w.Bootstrapped = true }, false},
		"a run on one host":       {(*world).alone, false},
		"the order is given":      {func(w *world) { w.node("n2").Initialized = true }, false},
	} {
		w := healthy(3)
		w.each("n1 n2 n3", func(s *State) {
			*s = State{Report: Report{Running: true, Status: &replica.Status{ReadyForInit: true}}, Installed: true, Started: true}
		})
		c.change(w)
		if got := summary(Next(w.Wanted, w.Actual)); strings.Contains(got, "init") != c.want {
			t.Errorf("%s: steps %q, want init among them: %v", name, got, c.want)
		}
	}
}

func TestPlans(t *testing.T) {
	const all = "n1 n2 n3"
	for _, c := range []struct {
		name    string
		size    int
		change  func(*world)
		steps   string // after the reloads
		problem string // a part of the outcomes; empty: success
	}{
		{"nothing to do", 3, func(*world) {}, "", ""},
		{"first start", 3, func(w *world) { w.wipe(all) }, "start n1, start n2, start n3", ""},
		{"a node waits for the first start with old settings", 3, func(w *world) { w.wipe(all); w.node("n1").Running = true; w.outdate("n1") },
			"start n1, start n2, start n3", ""},
		{"first start without a node", 3, func(w *world) { w.wipe(all); w.cutOff("n3") }, "start n1, start n2", "bootstraps once all"},
		{"all are stopped", 3, func(w *world) { w.stop(all) }, "start n1, start n2, start n3", ""},
		{"no start", 3, func(w *world) { w.wipe(all); w.NoStart = true }, "install n1, install n2, install n3", ""},

		{"the leader restarts last", 3, func(w *world) { w.outdate(all); w.status.Leader = "n2" }, "restart n1, restart n3, restart n2", ""},
		{"a stopped node starts first", 3, func(w *world) { w.outdate(all); w.stop("n3") }, "start n3, restart n2, restart n1", ""},
		{"an unready node restarts first", 3, func(w *world) { w.outdate(all); w.node("n3").Ready = false }, "restart n3, restart n2, restart n1", ""},
		{"members may differ meanwhile", 3, func(w *world) { w.outdate("n1"); w.status.Mismatches = []string{"MAX_HOLD"} }, "restart n1", ""},
		{"one of three is down", 3, func(w *world) { w.outdate(all); w.cutOff("n2") }, "", "no quorum while n1 restarts (not known to be ready: n2)"},
		{"one of three is not ready", 3, func(w *world) { w.outdate("n1 n3"); w.node("n2").Ready = false }, "", "--allow-outage"},
		{"an outage is allowed", 3, func(w *world) { w.outdate(all); w.cutOff("n2"); w.AllowOutage = true }, "restart n3, restart n1", "n2: unreachable"},
		{"one of five is down", 5, func(w *world) { w.outdate("n1 n3"); w.cutOff("n2") }, "restart n3, restart n1", "n2: unreachable"},
		{"two of five are down", 5, func(w *world) { w.outdate("n1"); w.cutOff("n2 n3") }, "", "--allow-outage"},
		{"a learner is no vote", 4, func(w *world) { w.outdate("n1"); w.cutOff("n2"); w.status.Members[3].Voter = false }, "", "--allow-outage"},
		{"two members", 2, func(w *world) { w.outdate("n1 n2") }, "", "a cluster of 2 has no quorum"},
		{"one member", 1, func(w *world) { w.outdate("n1"); w.AllowOutage = true }, "restart n1", ""},
		{"a failed restart ends the others", 3, func(w *world) { w.outdate(all); w.node("n2").Failed = "port in use" }, "", "not tried after the failure of n2"},
		{"so does a failed check", 3, func(w *world) { w.outdate(all); w.node("n2").Rejected = "bad" }, "", "not tried after the failure of n2"},
		{"a failed reload", 3, func(w *world) { w.node("n2").ReloadError = "reload failed" }, "", "n2: serves; reload failed"},
		{"a restart makes up for it", 3, func(w *world) { w.node("n2").ReloadError = "reload failed"; w.outdate("n2") }, "restart n2", ""},
		{"a started node has exited", 3, func(w *world) { w.stop("n2"); w.node("n2").Started = true }, "stop n2", "n2: stopped"},

		{"one disk is empty", 3, func(w *world) { w.wipe("n3") }, "", "members.md"},
		{"the data directory has moved", 3, func(w *world) { w.outdate("n3"); w.node("n3").HasData, w.node("n3").MemberID = false, "" }, "", "is empty"},
		{"all are empty, and the directory knows", 3, func(w *world) { w.wipe(all); w.Bootstrapped = true }, "", "recover.md"},
		{"all are empty, and a node knows", 3, func(w *world) { w.wipe(all); w.node("n2").Bootstrapped = true }, "", "recover.md"},
		{"all are empty, and have joined later", 3, func(w *world) { w.recovered(0); w.wipe(all); w.Bootstrapped = true }, "", "recover.md"},
		{"an empty initial member that was removed by hand", 3, func(w *world) { w.wipe("n3"); w.status.Members = w.status.Members[:2] }, "", "members.md"},
		{"the cluster awaits an empty initial member, as after an import", 3, func(w *world) {
			w.wipe("n3")
			w.status.Members[2].ID, w.status.Members[2].Voter = "", false
		}, "start n3", ""},
		{"or after a recovery", 3, func(w *world) { w.recovered(3) }, "start n1, start n2", ""},
		{"but all initial members are empty, and know no other node", 5, func(w *world) { w.recovered(3) }, "start n4", "n3: stopped; its data directory is empty, and it cannot find"},
		{"as is the only one", 3, func(w *world) { w.recovered(1) }, "start n2", "replace the member"},
		{"a removal outlasts a recovery", 3, func(w *world) { w.recovered(3); w.remove("n2"); w.add("n4", "n4:1") }, "start n1, remove n2, add n4, start n4", ""},
		{"the only initial member is replaced, and joins", 3, func(w *world) {
			w.recovered(1)
			w.Wanted.Nodes[0].InitialMembers, w.Removals = nil, []Removal{{"n1", "n1:1", "disk-n1"}}
		}, "start n1, start n2", ""},
		{"a hanging disk awaits nobody", 3, func(w *world) { w.wipe("n3"); w.status.Applied, w.status.Members[2].ID = 0, "" }, "", "is empty"},

		{"a new member", 3, func(w *world) {
			w.Wanted.Nodes, w.Actual.Nodes["n4"] = append(w.Wanted.Nodes, Node{Name: "n4"}), &State{}
		}, "add n4, start n4", ""},
		{"a removal", 3, func(w *world) { w.drop("n3"); w.Removals = []Removal{{"n3", "n3:1", ""}} }, "remove n3", ""},
		{"a refused removal", 3, func(w *world) { w.replace("new:1", ""); w.Refused["n3"] = "no quorum" }, "", "not removed yet: no quorum"},
		{"an unlisted member", 3, func(w *world) { w.drop("n3") }, "", "n3: a member that the directory does not list"},
		{"it counts towards the quorum", 3, func(w *world) { w.drop("n3"); w.outdate("n2") }, "restart n2", "does not list"},
		{"a later member with a removed name", 3, func(w *world) { w.drop("n3"); w.Removals = []Removal{{"n3", "n3:1", "earlier"}} }, "", "does not list"},
		{"a replacement", 3, func(w *world) { w.replace("new:1", "disk-n3") }, "remove n3, add n3, start n3", ""},
		{"a sound member stays while its replacement is down", 3, func(w *world) { w.replace("new:1", "disk-n3"); w.cutOff("n3") },
			"", "not removed yet: it still works"},
		{"a lost one does not", 3, func(w *world) { w.replace("new:1", "disk-n3"); w.cutOff("n3"); w.status.Members[2].Health = nil }, "remove n3", "unreachable"},
		{"at the same address, by an unknown id", 3, func(w *world) { w.replace("n3:1", "") }, "remove n3, add n3, start n3", ""},
		{"while the old one still runs there", 3, func(w *world) {
			old := *w.node("n3")
			w.replace("n3:1", "disk-n3")
			*w.node("n3") = old
			w.outdate("n3")
		},
			"remove n3", "its data is not that of a member"},
		{"the replacement stays, by its id", 3, func(w *world) { w.replace("n3:1", "disk-n3"); w.joined() }, "", ""},
		{"by its address", 3, func(w *world) { w.replace("new:1", ""); w.joined(); w.cutOff("n3") }, "", "n3: unreachable"},
		{"by its host's data", 3, func(w *world) { w.replace("n3:1", ""); w.joined() }, "", ""},
		{"and when in doubt", 3, func(w *world) { w.replace("n3:1", ""); w.joined(); w.cutOff("n3") }, "", "only its host can tell"},
		{"it was added, and not started", 3, func(w *world) { w.replace("n3:1", ""); w.status.Members[2].ID = "" }, "start n3", ""},

		{"new names vote before the old ones go", 3, func(w *world) { w.remove("n2 n3"); w.add("n4", "n4:1"); w.add("n5", "n5:1") },
			"add n4, start n4, add n5, start n5, remove n2, remove n3", ""},
		{"their addresses are mistyped", 3, func(w *world) { w.remove("n2 n3"); w.add("n4", "x:1"); w.add("n5", "y:1"); w.cutOff("n4 n5") },
			"", "n2: not removed yet: it still works, and its replacement cannot be installed: n4"},
		{"one of them is", 3, func(w *world) { w.remove("n2 n3"); w.add("n4", "n4:1"); w.add("n5", "y:1"); w.cutOff("n5") },
			"add n4, start n4", "n2: not removed yet"},
		{"the same names go one at a time", 3, func(w *world) { w.remove("n2 n3"); w.add("n2", "x:1"); w.add("n3", "y:1") },
			"remove n2, add n2, start n2, remove n3, add n3, start n3", ""},
		{"not for a host that reaches no peer", 3, func(w *world) { w.replace("new:1", "disk-n3"); w.node("n3").Isolated = true },
			"", "n3 reaches no member's peer port"},
		{"and not while one is still joining", 3, func(w *world) { w.remove("n3"); w.add("n3", "y:1"); w.stuck("n4", "n4:1") },
			"", "n3: not removed yet: it still works, and n4 has not joined yet"},
		{"the member whose name is needed goes first", 3, func(w *world) { w.remove("n2 n3"); w.add("n3", "y:1") }, "remove n3, add n3, start n3, remove n2", ""},
		{"or whose address", 3, func(w *world) { w.remove("n3"); w.add("n4", "n3:1") }, "remove n3, add n4, start n4", ""},
		{"or whose place", 16, func(w *world) { w.remove("n2 n3"); w.add("a", "a:1"); w.add("b", "b:1") },
			"remove n2, add a, start a, remove n3, add b, start b", ""},
		{"or whose slot", 3, func(w *world) { w.remove("n2 n3"); w.add("a", "a:1"); w.add("b", "b:1"); w.takeSlots() },
			"remove n2, add a, start a, remove n3, add b, start b", ""},
		{"but not for a host that is down", 3, func(w *world) { w.remove("n3"); w.add("a", "a:1"); w.takeSlots(); w.cutOff("a") }, "", "it still works"},
		{"a cluster that grows has a vacant slot", 3, func(w *world) { w.remove("n3"); w.add("a", "a:1"); w.add("b", "b:1"); w.takeSlots() },
			"add a, start a, remove n3, add b, start b", ""},
		{"an unlisted member takes no slot away", 4, func(w *world) {
			w.drop("n4")
			w.remove("n2 n3")
			w.add("a", "a:1")
			w.add("b", "b:1")
			w.takeSlots()
		}, "remove n2, add a, start a, remove n3, add b, start b", "does not list"},
		{"a lost member goes before all", 3, func(w *world) {
			w.remove("n2 n3")
			w.add("n4", "n4:1")
			w.status.Members[2].Health.SilentSeconds = lostAfterSeconds
		},
			"remove n3, add n4, start n4, remove n2", ""},
		{"one late answer is no loss", 3, func(w *world) {
			w.replace("new:1", "disk-n3")
			w.cutOff("n3")
			w.status.Members[2].Health.SilentSeconds = 2
		},
			"", "it still works"},
		{"nor is one broken link", 3, func(w *world) {
			w.replace("new:1", "disk-n3")
			w.cutOff("n3")
			w.each("n1 n2", func(s *State) { s.Installed = true }) // after a step, a preview gives all one status
			w.node("n1").Status = &replica.Status{Applied: 9, Members: slices.Clone(w.status.Members)}
			w.node("n1").Status.Members[2].Health = nil
		}, "", "it still works"},
		{"another member of its name is no sign of life", 3, func(w *world) {
			w.replace("new:1", "disk-n3")
			w.cutOff("n3")
			w.each("n1 n2", func(s *State) { s.Installed = true })
			w.node("n2").Status = &replica.Status{Applied: 5, Members: slices.Clone(w.status.Members)}
			w.node("n2").Status.Members[2].ID, w.status.Members[2].Health = "earlier", nil
		}, "remove n3", "n3: unreachable"},
		{"a member that is down blocks no removal", 5, func(w *world) { w.remove("n5"); w.cutOff("n2") }, "remove n5", "n2: unreachable"},
		{"a replacement with other data cannot join", 3, func(w *world) {
			w.replace("new:1", "disk-n3")
			w.node("n3").HasData, w.node("n3").MemberID = true, "other"
		},
			"", "it still works"},
		{"nor one with an expired certificate", 3, func(w *world) { w.replace("new:1", "disk-n3"); w.Wanted.Nodes[2].Expired = "n3.crt" }, "", "it still works"},
		{"all are removed at once", 3, func(w *world) { w.remove("n1 n2 n3"); w.add("n4", "n4:1") }, "", "name one again with cluster prepare"},
		{"a stopped member starts at its new address", 3, func(w *world) { w.Wanted.Nodes[2].Peer = "new:1"; w.stop("n3") }, "start n3", ""},
		{"a removal is taken back", 3, func(w *world) { w.nameAgain("disk-n3") }, "", ""},
		{"also of a member that was never seen", 3, func(w *world) { w.nameAgain("") }, "", ""},
		{"while it is stopped", 3, func(w *world) { w.nameAgain("disk-n3"); w.stop("n3") }, "start n3", ""},
		{"under another name of its host", 3, func(w *world) { w.nameAgain("disk-n3"); w.Wanted.Nodes[2].Peer = "name:1" }, "", ""},
		{"but no copy of its data starts on another host", 3, func(w *world) { w.nameAgain("disk-n3"); w.Wanted.Nodes[2].Peer = "new:1"; w.stop("n3") },
			"", "move the contents of its data directory away; see " + seeMembers + "\nn3: not removed yet: it still works"},
		{"even if the member is lost", 3, func(w *world) {
			w.replace("new:1", "")
			w.node("n3").HasData, w.node("n3").MemberID, w.status.Members[2].Health = true, "disk-n3", nil
		}, "remove n3", "its data is not that of a member"},
		{"a removal is not taken back without its data", 3, func(w *world) { w.nameAgain("disk-n3"); w.wipe("n3") }, "remove n3, add n3, start n3", ""},
		{"a later member of that name stays, even without its data", 3, func(w *world) { w.nameAgain("earlier"); w.wipe("n3") }, "", "is empty"},
		{"a removal that may be taken back waits for its host", 3, func(w *world) { w.nameAgain("disk-n3"); w.cutOff("n3") }, "", "only its host can tell"},

		{"CLUSTER_JOIN needs no restart", 3, func(w *world) { w.node("n2").LacksJoin = true }, "install n2", ""},
		{"and brings no untried setting along", 3, func(w *world) { w.node("n2").LacksJoin = true; w.outdate("n2") }, "restart n2", ""},
		{"an expired certificate", 3, func(w *world) { w.Wanted.Nodes[1].Expired = "n2.crt"; w.outdate("n2") }, "", "n2.crt has expired: run ticketing cluster prepare --renew"},
		{"two hosts are lost", 3, func(w *world) { w.cutOff("n2 n3"); w.node("n1").Ready, w.status.QuorumLost = false, true }, "", "recover.md"},

		{"alone: another node has data", 3, func(w *world) { w.wipe("n1"); w.alone(); w.node("n1").Bootstrapped = true }, "", "second cluster"},
		{"alone: and waits for this one", 3, func(w *world) {
			w.wipe("n1")
			w.alone()
			w.node("n1").Bootstrapped, w.node("n1").Awaited = true, true
		}, "start n1", "n1: not ready"},
		{"alone: first start", 3, func(w *world) { w.wipe("n1"); w.alone() }, "start n1", ""},
		{"alone: lost data", 3, func(w *world) { w.wipe("n1"); w.alone(); w.Bootstrapped = true }, "", "second cluster"},
		{"alone: it serves from another data directory, and tells no status", 3, func(w *world) {
			w.outdate("n1")
			w.alone()
			w.Wanted.Nodes[0].InitialMembers, w.node("n1").HasData, w.node("n1").Status = nil, false, nil
		}, "", "--allow-outage"},
		{"alone: a restart", 3, func(w *world) { w.outdate("n1"); w.alone() }, "restart n1", ""},
		{"alone: a member is far behind", 3, func(w *world) { w.outdate("n1"); w.alone(); w.status.Members[1].Health.Behind = maxBehind }, "", "--allow-outage"},
		{"alone: a member is silent", 3, func(w *world) { w.outdate("n1"); w.alone(); w.status.Members[1].Health.SilentSeconds = 2 }, "", "--allow-outage"},
	} {
		w := healthy(c.size)
		c.change(w)
		steps, outcomes := Preview(w.Wanted, w.Actual)
		problems := ""
		for _, o := range outcomes {
			if !o.OK {
				problems += o.Name + ": " + o.Text + "\n"
			}
		}
		if got := summary(steps); got != c.steps || !strings.Contains(problems, c.problem) || c.problem == "" && problems != "" {
			t.Errorf("%s: steps %q, want %q; want %q in:\n%s", c.name, got, c.steps, c.problem, problems)
		}
	}
}

func TestReloadsComeFirstAndExposedNodesAreNamed(t *testing.T) {
	w := healthy(5)
	w.outdate("n1 n2")
	w.cutOff("n3")
	w.node("n2").OldSecrets, w.node("n4").Rejected = true, "bad"
	if got, want := Next(w.Wanted, w.Actual), stepsFor([]string{"n1", "n2", "n5"}, Step{Action: Reload}); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	_, outcomes := Preview(w.Wanted, w.Actual)
	for i, want := range []bool{false, true, true, true, false} {
		if o := outcomes[i]; o.MayAcceptOldSecret != want {
			t.Errorf("%s: MayAcceptOldSecret is %t, want %t", o.Name, o.MayAcceptOldSecret, want)
		}
	}
}

// Even a host that is to join may still have the settings of an initial member.
func TestSystemdMustNotStartAnEmptyNode(t *testing.T) {
	w := healthy(4)
	w.replace("n3:1", "")
	w.wipe("n2")
	w.stop("n4")
	for i, step := range Next(w.Wanted, w.Actual) {
		if want := i == 1 || i == 2; step.KeepStopped != want {
			t.Errorf("step %d (%s on %s): KeepStopped is %t, want %t", i, step.Action, step.On, step.KeepStopped, want)
		}
	}
}

func TestAFailedReloadLeavesANodeExposed(t *testing.T) {
	w := healthy(3)
	w.outdate("n3")
	w.node("n1").ReloadError, w.node("n2").OldConnections, w.node("n3").OldConnections = "failed", 1, 1
	_, outcomes := Preview(w.Wanted, w.Actual)
	for i, o := range outcomes { // n2 is up to date, as in the middle of a rotation; n3 restarts
		if want := i == 0; o.MayAcceptOldSecret != want {
			t.Errorf("%s: MayAcceptOldSecret is %t, want %t", o.Name, o.MayAcceptOldSecret, want)
		}
		if want := i == 1; o.OldConnections != want {
			t.Errorf("%s: OldConnections is %t, want %t", o.Name, o.OldConnections, want)
		}
	}
}

func TestARestartAwaitsReadinessIfThereCanBeAQuorum(t *testing.T) {
	for down, want := range map[string]bool{"": true, "n2": true, "n2 n3": false} {
		w := healthy(3)
		w.outdate("n1")
		w.cutOff(down)
		w.AllowOutage = true
		if steps, _ := Preview(w.Wanted, w.Actual); summary(steps) != "restart n1" || steps[len(steps)-1].AwaitReady != want {
			t.Errorf("without %q: %+v", down, steps)
		}
	}
}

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
		want := targetPresent
		if c.stopped != "" {
			want = targetUnknown
		}
		if got := newPlanner(w.Wanted, w.Actual).targetOf(w.Removals[0]); got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}

func TestAReadyNodeOfAnotherClusterIsNoVote(t *testing.T) {
	w := healthy(3)
	w.outdate("n1")
	w.each("n1 n2 n3", func(s *State) { s.Installed = true })
	w.node("n2").MemberID = "other"
	if steps := Next(w.Wanted, w.Actual); steps != nil {
		t.Errorf("the next steps are %+v, want none: restarting n1 would lose the quorum", steps)
	}
}

// A node that has data by now was only checked while the members were stopped.
func TestANewMemberThatReachesNoPeerIsTold(t *testing.T) {
	for _, c := range []struct{ isolated, hasData, want bool }{{true, false, true}, {true, true, false}, {}} {
		w := healthy(3)
		w.stuck("n4", "n4:1")
		w.status.Members[3].ID, w.node("n4").MemberID = "new", "new"
		w.node("n4").Isolated, w.node("n4").HasData = c.isolated, c.hasData
		o := Outcomes(w.Wanted, w.Actual)[3]
		if o.OK {
			t.Errorf("%+v: n4's outcome is OK (%q), want a failure", c, o.Text)
		}
		const hint = "no member's peer port"
		if got := strings.Contains(o.Text, hint); got != c.want {
			t.Errorf("%+v: n4's outcome %q contains %q: %t, want %t", c, o.Text, hint, got, c.want)
		}
	}
}

func TestMembersMustAgreeInTheEnd(t *testing.T) {
	w := healthy(3)
	w.status.Mismatches = []string{"MAX_HOLD"}
	for _, want := range []string{"", "wait n1, wait n2, wait n3", ""} {
		steps := Next(w.Wanted, w.Actual)
		if summary(steps) != want {
			t.Fatalf("%v, want %s", steps, want)
		}
		for _, step := range steps {
			if step.Action == Wait {
				w.RecordTimeout(step.On)
			} else {
				w.Record(step, "")
			}
		}
	}
	o := Outcomes(w.Wanted, w.Actual)[0]
	if o.OK {
		t.Errorf("n1's outcome is OK (%q), want a failure", o.Text)
	}
	if !strings.Contains(o.Text, "MAX_HOLD") {
		t.Errorf("n1's outcome is %q, want it to name MAX_HOLD", o.Text)
	}
}

func TestRefuse(t *testing.T) {
	for want, change := range map[string]func(*Report){
		"":                   func(r *Report) { r.Revision = Revision{2, "b"} },
		"which is later":     func(r *Report) { r.Revision = Revision{3, "c"} },
		"of another copy":    func(r *Report) { r.Revision = Revision{1, "x"} },
		"n2 has another CA.": func(r *Report) { r.Revision, r.OtherCA = Revision{}, true },
	} {
		w := healthy(3)
		change(&w.node("n2").Report)
		if err := Refuse(w.Wanted, w.Actual); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
		w.AllowRollback = true
		w.stop("n2")
		if err := Refuse(w.Wanted, w.Actual); err != nil {
			t.Error(err)
		}
	}
}

func TestNoFlagInstallsAnotherCABesideRunningNodes(t *testing.T) {
	for name, change := range map[string]func(*world){
		"one still runs":             func(w *world) { w.stop("n1 n2") },
		"only its peer port answers": func(w *world) { w.stop("n1 n2"); w.cutOff("n3"); w.node("n1").OtherCARuns = true },
		"a new host has no CA yet":   func(w *world) { w.wipe("n1"); w.alone(); w.node("n1").OtherCARuns = true },
	} {
		w := healthy(3)
		w.AllowRollback = true
		w.each("n1 n2 n3", func(s *State) { s.OtherCA = true })
		change(w)
		err := Refuse(w.Wanted, w.Actual)
		if want := "stop all nodes"; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: the refusal is %v, want one that contains %q", name, err, want)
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
	if after.Kept != nil {
		t.Errorf("after the replacement joins, the cancelled removals are %q, want nil", after.Kept)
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

func TestAnotherNodesHost(t *testing.T) {
	for alone, want := range map[bool]string{true: "wrong folder? This host needs that of n2", false: "wrong address? It is the host of n2"} {
		w := healthy(3)
		if alone {
			w.alone()
		}
		w.stop("n1")
		w.node("n1").OtherNode = "n2"
		w.node("n1").RecordCheck("stop it", alone)
		_, outcomes := Preview(w.Wanted, w.Actual)
		advice, _, _ := strings.Cut(outcomes[0].Text, "stop it")
		o := outcomes[0]
		if o.OK {
			t.Errorf("alone=%t: n1's outcome is OK (%q), want a failure", alone, o.Text)
		}
		if exposed := !alone; o.MayAcceptOldSecret != exposed {
			t.Errorf("alone=%t: n1's MayAcceptOldSecret is %t, want %t", alone, o.MayAcceptOldSecret, exposed)
		}
		if !strings.Contains(advice, want) {
			t.Errorf(`alone=%t: n1's outcome is %q, want %q before any "stop it"`, alone, o.Text, want)
		}
		if strings.Contains(o.Text, "stopped") {
			t.Errorf(`alone=%t: n1's outcome is %q, want it without "stopped"`, alone, o.Text)
		}
	}
}
