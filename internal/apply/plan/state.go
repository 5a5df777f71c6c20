// Package plan decides what cluster apply does next, from what is wanted and what the nodes report.
//
// It is pure, and knows nothing of earlier runs: so a run after an interrupted one needs no special
// case. Package apply observes the nodes, calls Refuse once, and then Next until no step is left.
package plan

import (
	"slices"

	"ticketing.example/cluster/replica"
)

// Join is the setting that keeps a node without data from bootstrapping. A member ignores it.
const Join = "CLUSTER_JOIN"

// Wanted is the cluster that a directory describes, and what the operator allows.
type Wanted struct {
	Nodes        []Node
	Removals     []Removal
	Revisions    []string // the ids of the directory's revisions, oldest first
	Bootstrapped bool     // the cluster has been seen

	Alone         bool // the run is on the only node of Nodes, and leaves the membership as it is
	NoStart       bool
	AllowOutage   bool
	AllowRollback bool
}

// Node is a wanted member.
type Node struct {
	Name, Peer, Client string
	Founders           []string // the nodes that it bootstraps the cluster with; nil: it joins
	TakesSlot          bool     // it serves protocol 3, and takes a vacant slot when it joins
	Readded            bool     // a command without --remove has named it last, which may undo a removal
	Expired            string   // names a certificate of its folder that has expired
}

// Removal is a member that is to leave. A later member may have its name, and its address too.
type Removal struct {
	Name string `json:"name"`
	Peer string `json:"peer"`
	ID   string `json:"id,omitempty"` // of its disk; empty: it was never seen
}

// Revision names one state of a directory. The id is a hash of that state and the previous id, so
// two copies differ at the same number only if they were edited differently.
type Revision struct {
	Number int    `json:"number"` // counts from 1; 0: none
	ID     string `json:"id"`
}

// Report is what a node says of itself, compared with its folder.
type Report struct {
	Revision     Revision `json:"revision"`
	OtherCA      bool     `json:"other_ca"`     // it trusts none of the folder's CAs for peers
	Bootstrapped bool     `json:"bootstrapped"` // it has seen the cluster
	Joins        bool     `json:"joins"`        // its installed settings cannot bootstrap a cluster
	Answers

	Disk    string `json:"disk"`     // the member id in its data directory; empty: none
	HasData bool   `json:"has_data"` // a node that waits for its cluster has an id, and no data
	Fresh   bool   `json:"fresh"`    // always set: otherwise apply of release 0.5.0 may remove a replacement

	// OtherNode names the node that the host runs instead, or whose settings it has beside data.
	OtherNode string `json:"other_node,omitempty"`

	Changed []string `json:"changed"` // files that differ from the folder's
	Running bool     `json:"running"` // as the node of the folder
	Ready   bool     `json:"ready"`
	// Outdated names the settings and files that only a restart puts into effect.
	Outdated []string `json:"outdated"`
	// OldSecrets is set if secrets or access rules are among them.
	OldSecrets bool            `json:"old_secrets"`
	Status     *replica.Status `json:"status"` // nil: it does not answer
}

// Answers are what the other nodes have told a node at their peer ports, during its check.
type Answers struct {
	Awaited     bool `json:"awaited"`       // the cluster waits for it
	Isolated    bool `json:"isolated"`      // none of them has answered with data
	OtherCARuns bool `json:"other_ca_runs"` // one of them has none of the folder's CAs
}

// State is a node as one run knows it.
type State struct {
	Report
	Unreachable string // why; the report is then void
	Rejected    string // why its check has failed
	Failed      string // why a step on it has failed
	Unloaded    string // why its reload has failed

	OldConnections int // those with an old or removed secret that its reload has left open

	Installed         bool // it has been given its secrets, access rules and certificates
	SettingsInstalled bool // it has been given its settings too, without a restart
	LacksJoin         bool // the cluster exists, and the node is not known to have CLUSTER_JOIN
	Started           bool // from standstill
	Restarted         bool
	TimedOut          bool // a wait for it has timed out
}

// Actual is all that a run knows.
type Actual struct {
	Nodes map[string]*State // has each wanted node
	// Refused says why the cluster has not added or removed a member, by name.
	Refused map[string]string
}

// planner is the input of a decision.
type planner struct {
	Wanted
	Actual
	// view is the most recent status that has the members; nil: there is none.
	view *replica.Status
	// viewIsCurrent is set if view is that of a ready node, and so may be relied on for who is no member.
	viewIsCurrent bool
}

func newPlanner(w Wanted, a Actual) *planner {
	s := &planner{Wanted: w, Actual: a}
	for _, n := range w.Nodes {
		state := a.Nodes[n.Name]
		if state.Unreachable != "" {
			continue
		}
		// A node whose disk hangs reports no index, and members without their ids.
		knowsMembers := state.Status != nil && state.Status.Applied > 0
		s.Bootstrapped = s.Bootstrapped || state.Bootstrapped || state.HasData || knowsMembers
		if knowsMembers && (s.view == nil || state.Ready && !s.viewIsCurrent || state.Ready == s.viewIsCurrent && state.Status.Applied > s.view.Applied) {
			s.view, s.viewIsCurrent = state.Status, state.Ready
		}
	}
	return s
}

// member returns nil for a name that the cluster is not known to have.
func (s *planner) member(name string) *replica.Member {
	if s.view != nil {
		if i := slices.IndexFunc(s.view.Members, func(m replica.Member) bool { return m.Name == name }); i >= 0 {
			return &s.view.Members[i]
		}
	}
	return nil
}

// wanted returns nil for a name that the directory does not list.
func (s *planner) wanted(name string) *Node {
	if i := slices.IndexFunc(s.Wanted.Nodes, func(n Node) bool { return n.Name == name }); i >= 0 {
		return &s.Wanted.Nodes[i]
	}
	return nil
}

func (s *planner) state(name string) *State { return s.Actual.Nodes[name] }

// nodesWhere returns the wanted nodes that can be reached and meet a condition.
func (s *planner) nodesWhere(meets func(Node, *State) bool) (names []string) {
	for _, n := range s.Wanted.Nodes {
		if state := s.state(n.Name); state.Unreachable == "" && meets(n, state) {
			names = append(names, n.Name)
		}
	}
	return names
}

// voters assumes the wanted nodes if no node tells the members.
func (s *planner) voters() (names []string) {
	if s.view == nil {
		for _, n := range s.Wanted.Nodes {
			names = append(names, n.Name)
		}
		return names
	}
	for _, m := range s.view.Members {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	return names
}
