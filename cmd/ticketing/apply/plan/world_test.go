package plan

import (
	"fmt"
	"slices"
	"strings"

	"ticketing.example/internal/replica"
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
