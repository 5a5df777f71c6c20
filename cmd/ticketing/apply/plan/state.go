// Package plan decides what "cluster apply" does next, from the wanted state and the nodes' reports.
//
// The wanted state comes from the configuration directory that package prepare writes, with one folder of
// files per node. Planning is pure and keeps no state between runs, so a run after an interrupted one needs
// no special case. Package apply observes the nodes, calls Refuse once, and then Next until no step is left.
package plan

import (
	"slices"

	"ticketing.example/internal/replica"
)

// Join is the setting that keeps a node without data from bootstrapping a cluster. A member ignores it.
const Join = "CLUSTER_JOIN"

// Wanted is the cluster that a directory describes, and what the operator allows.
type Wanted struct {
	Nodes        []Node
	Removals     []Removal
	Revisions    []string // the IDs of the directory's revisions, oldest first
	Bootstrapped bool     // the cluster is known to exist

	LocalOnly     bool // "cluster install": Nodes has only the local node, and the membership is not changed
	NoStart       bool // only install the files
	Init          bool // the operator's order to bootstrap a new cluster
	Restart       bool // restart every node, even if nothing has changed
	AllowOutage   bool // restart a node even if that costs the quorum
	AllowRollback bool // install even over a later revision or another CA
}

// Node is a wanted member.
type Node struct {
	Name, Peer, Client string
	InitialMembers     []string // the initial members that the node bootstraps the cluster with; nil if it joins
	TakesSlot          bool     // the node serves wire protocol 3, and on joining takes a vacant slot: an index in the clients' address list
	MayStay            bool     // a pending removal of its name may be cancelled: the node was last named without --remove, or has joined since
	Expired            string   // the name of an expired certificate in the node's folder, if any
}

// Removal is a member that is to leave. Its replacement may reuse its name and its address.
type Removal struct {
	Name string `json:"name"`
	Peer string `json:"peer"`
	ID   string `json:"id,omitempty"` // the member ID; empty if the member was never seen
}

// Revision identifies one version of the directory. ID is a hash of the contents and the previous ID, so two
// copies differ at the same number only if they were edited differently.
type Revision struct {
	Number int    `json:"number"` // counts from 1; 0: none
	ID     string `json:"id"`
}

// Report is a node's description of its state, compared with its folder.
type Report struct {
	Revision     Revision `json:"revision"`
	OtherCA      bool     `json:"other_ca"`     // the node trusts none of the folder's CAs for peers
	Bootstrapped bool     `json:"bootstrapped"` // the node has seen the cluster
	Joins        bool     `json:"joins"`        // the installed settings cannot bootstrap a cluster
	Answers

	MemberID string `json:"disk"`     // the member ID in the data directory, if any
	HasData  bool   `json:"has_data"` // false while the node waits for its cluster, although it has an ID

	// OtherNode names a different node that runs on this host, or whose settings and data the host has.
	OtherNode string `json:"other_node,omitempty"`

	// SingleServer is set if a single server runs on this host, or has left state that no cluster has imported.
	SingleServer bool `json:"single_server,omitempty"`

	Changed []string `json:"changed"` // files that differ from the folder's
	Running bool     `json:"running"` // a process runs with the folder's node name
	Ready   bool     `json:"ready"`
	// Outdated names the settings and files that only a restart puts into effect.
	Outdated []string `json:"outdated"`
	// OldSecrets is set if Outdated includes secrets or access rules.
	OldSecrets bool            `json:"old_secrets"`
	Status     *replica.Status `json:"status"` // nil if the admin port does not answer
}

// Answers is what a node learned from the other nodes' peer ports while checking its files.
type Answers struct {
	Awaited     bool `json:"awaited"`       // the cluster lists this node, and waits for it to join
	Isolated    bool `json:"isolated"`      // no node with data answered
	OtherCARuns bool `json:"other_ca_runs"` // some node's certificate is from none of the folder's CAs
}

// State is a node as one run knows it.
type State struct {
	Report
	Unreachable string // why the node is unreachable; Report is then invalid
	Rejected    string // why the check of its files failed
	Failed      string // why a step failed
	ReloadError string // why the reload failed

	OldConnections int // connections that still use an old secret after the reload

	Installed         bool // this run has installed the secrets, access rules and certificates
	SettingsInstalled bool // this run has installed the settings too, without a restart
	LacksJoin         bool // the cluster exists, and the node is not known to have CLUSTER_JOIN
	Started           bool // this run has started the node, as opposed to restarting a member
	Restarted         bool
	Initialized       bool // this run has ordered the node to bootstrap the cluster
	TimedOut          bool // a wait for the node has timed out
}

// Actual is the observed state of the cluster during a run.
type Actual struct {
	Nodes map[string]*State // has each wanted node
	// Refused says why the cluster has not added or removed a member, by name.
	Refused map[string]string
}

// planner combines the wanted and the actual state for one decision.
type planner struct {
	Wanted
	Actual
	// view is the best cluster status that a node reports: from a ready node if possible, and then with the
	// highest applied index. It is nil if no node knows the members.
	view *replica.Status
	// viewIsCurrent is set if view is from a ready node. Only then is a name that view lacks certainly no member.
	viewIsCurrent bool
}

func newPlanner(w Wanted, a Actual) *planner {
	s := &planner{Wanted: w, Actual: a}
	for _, n := range w.Nodes {
		state := a.Nodes[n.Name]
		if state.Unreachable != "" {
			continue
		}
		s.Bootstrapped = s.Bootstrapped || state.knowsCluster()
		if state.knowsMembers() && s.isBetterView(state) {
			s.view, s.viewIsCurrent = state.Status, state.Ready
		}
	}
	return s
}

// knowsMembers is false for a node whose disk hangs, which reports no index, and members without their ids.
func (r *Report) knowsMembers() bool { return r.Status != nil && r.Status.Applied > 0 }

func (r *Report) knowsCluster() bool { return r.Bootstrapped || r.HasData || r.knowsMembers() }

// isBetterView reports whether a node's status should replace s.view. A ready node's status wins; between equally
// ready nodes, the higher applied index does.
func (s *planner) isBetterView(state *State) bool {
	if s.view == nil {
		return true
	}
	if state.Ready != s.viewIsCurrent {
		return state.Ready
	}
	return state.Status.Applied > s.view.Applied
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

// nodesWhere returns the names of the reachable wanted nodes that meet a condition.
func (s *planner) nodesWhere(meets func(Node, *State) bool) (names []string) {
	for _, n := range s.Wanted.Nodes {
		if state := s.state(n.Name); state.Unreachable == "" && meets(n, state) {
			names = append(names, n.Name)
		}
	}
	return names
}

// voters returns the voters' names, or all wanted nodes if the membership is unknown.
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
