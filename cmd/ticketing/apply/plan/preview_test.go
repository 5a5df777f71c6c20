package plan

import (
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/replica"
)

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
		{"first start", 3, func(w *world) { w.wipe(all); w.Init = true }, "start n1, start n2, start n3", ""},
		{"empty hosts without the order", 3, func(w *world) { w.wipe(all) }, "start n1, start n2, start n3", "n1: not ready; it has no data, and waits for a cluster"},
		{"a node waits for the first start with old settings", 3, func(w *world) { w.wipe(all); w.Init, w.node("n1").Running = true, true; w.outdate("n1") },
			"start n1, start n2, start n3", ""},
		{"first start without a node", 3, func(w *world) { w.wipe(all); w.Init = true; w.cutOff("n3") }, "start n1, start n2", "bootstraps once all"},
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

		{"--restart takes the leader last", 3, func(w *world) { w.Restart, w.status.Leader = true, "n2" }, "restart n1, restart n3, restart n2", ""},
		{"and each node once", 3, func(w *world) { w.Restart = true; w.outdate("n2"); w.stop("n3") }, "start n3, restart n2, restart n1", ""},
		{"and keeps the quorum", 3, func(w *world) { w.Restart = true; w.cutOff("n2") }, "", "n1: serves; needs a restart, but there is no quorum"},
		{"and ends at a failure", 3, func(w *world) { w.Restart, w.node("n2").Failed = true, "port in use" }, "", "not tried after the failure of n2"},
		{"and spares a member whose data is gone", 3, func(w *world) { w.Restart, w.node("n3").HasData, w.node("n3").MemberID = true, false, "" }, "", "is empty"},
		{"and includes a node that waits", 3, func(w *world) { w.Restart = true; w.stuck("n4", "n4:1") }, "restart n4, restart n2, restart n3, restart n1", ""},
		{"unless it could not start again", 3, func(w *world) {
			w.Restart = true
			w.stuck("n4", "n4:1")
			w.Wanted.Nodes[3].Expired = "its certificate"
		}, "restart n2, restart n3, restart n1", "has expired"},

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
