package plan

import (
	"fmt"
	"slices"
	"strings"

	clusterstate "ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
)

// This file plans membership changes. A wanted node is one that the configuration directory lists. A voter that
// still works is removed only after the new nodes have joined, unless one of them needs its name, its address or
// its room in the cluster. planner is in state.go.

// Facts are observations of the cluster that the configuration directory stores for later runs.
type Facts struct {
	Bootstrapped      bool
	Removals          []Removal        // removals that are still pending
	CancelledRemovals []string         // members whose removal is cancelled
	Members           []replica.Member // wanted members that have joined; the stored facts of others stay unchanged
}

// Learn returns the facts as they are now. They must be stored before the next step, so that a
// removal is known to be done before its replacement is added.
func Learn(w Wanted, a Actual) Facts {
	s := newPlanner(w, a)
	facts := Facts{Bootstrapped: s.Bootstrapped, Removals: s.pendingRemovals()}
	for _, n := range w.Nodes {
		if m := s.member(n.Name); s.viewIsCurrent && m != nil && m.ID != "" && !s.hasPendingRemoval(n.Name) {
			facts.Members = append(facts.Members, *m)
			if slices.ContainsFunc(w.Removals, func(r Removal) bool { return r.Name == n.Name && (r.ID == "" || r.ID == m.ID) }) {
				facts.CancelledRemovals = append(facts.CancelledRemovals, n.Name)
			}
		}
	}
	return facts
}

// removalProgress says whether the member that a Removal refers to is still in the cluster. The name alone does
// not tell, because a replacement may reuse it.
type removalProgress int

const (
	removalUnknown removalProgress = iota
	removalDue
	removalOver
)

// progressOf returns the state of the member that r removes. It identifies the member by its ID if possible, and
// otherwise by the data on its host or by its peer address. successor is the wanted node of the same name. If the
// operator has re-added the member itself (mayStay), the removal is cancelled, which counts as removalOver.
func (s *planner) progressOf(r Removal) removalProgress {
	m := s.member(r.Name)
	successor := s.wanted(r.Name)
	host := s.state(r.Name) // nil without a successor
	mayStay := successor != nil && successor.MayStay && m != nil && m.ID == r.ID
	presentIf := func(same bool) removalProgress {
		if same {
			return removalDue
		}
		return removalOver
	}
	switch {
	case !s.viewIsCurrent:
		return removalUnknown
	case m == nil:
		return removalOver
	case r.ID != "" && m.ID != "" && !mayStay:
		// Both IDs are known. Otherwise the member was never seen or has not joined, or a recovery has cleared its ID.
		return presentIf(m.ID == r.ID)
	case successor == nil:
		// No wanted node reuses the name, so the address decides.
		return presentIf(m.Peer == r.Peer)
	case m.ID != "" && host.Unreachable == "":
		// The successor's host answers. If it has the listed member's data, that member is the successor.
		return presentIf(!s.isListedMember(*successor))
	case m.ID != "" && m.Peer == successor.Peer:
		// The listed member has the successor's address, and that host, which alone could tell, does not answer.
		return removalUnknown
	}
	// Only the address is left to compare: a member at the successor's address is the successor.
	return presentIf(m.Peer != successor.Peer)
}

// isListedMember reports whether a node is the cluster's member of its name. A stopped node at another
// address may have a copy of the member's data, which must never vote.
func (s *planner) isListedMember(n Node) bool {
	m, state := s.member(n.Name), s.state(n.Name)
	hasItsData := m != nil && m.ID == state.MemberID
	return hasItsData && (m.Peer == n.Peer || state.Running)
}

func (s *planner) pendingRemovals() []Removal {
	return slices.DeleteFunc(slices.Clone(s.Removals), func(r Removal) bool { return s.progressOf(r) == removalOver })
}

func (s *planner) hasPendingRemoval(name string) bool {
	return slices.ContainsFunc(s.pendingRemovals(), func(r Removal) bool { return r.Name == name })
}

const (
	seeMembers = "docs/operating/members.md"
	seeRecover = "docs/operating/recover.md"
)

// startBlocker returns why a node must not be started or restarted, or "" if it may.
func (s *planner) startBlocker(n Node) string {
	state, m := s.state(n.Name), s.member(n.Name)
	isOtherDisk := m == nil || m.ID != state.MemberID
	mayBeCopy := s.hasPendingRemoval(n.Name) && !s.isListedMember(n)
	needsEmptying := state.HasData && (isOtherDisk || mayBeCopy)
	switch {
	case needsEmptying && s.viewIsCurrent:
		return "its data is not that of a member: stop it, and move the contents of its data directory away; see " + seeMembers
	case s.hasPendingRemoval(n.Name) && (s.viewIsCurrent || !state.HasData):
		return "the member that it replaces is not removed yet"
	case n.Expired != "" && state.Running:
		return n.Expired + " has expired: run ticketing cluster prepare --renew, or replace your own certificate"
	case state.HasData, s.LocalOnly && state.Awaited: // Awaited: the cluster lists this node
		return ""
	}
	return s.emptyStartBlocker(n)
}

// emptyStartBlocker is startBlocker for a node without data. Such a node may start only to join a cluster that expects
// it, or to bootstrap the first one.
func (s *planner) emptyStartBlocker(n Node) string {
	state, m := s.state(n.Name), s.member(n.Name)
	isInitial := n.InitialMembers != nil
	switch {
	case m != nil && (m.ID == "" || m.ID == state.MemberID): // the cluster expects this node to join
		if !isInitial || slices.ContainsFunc(n.InitialMembers, s.runsWithData) {
			return ""
		}
		return "its data directory is empty, and it cannot find the cluster, since no initial member runs with data: " +
			"replace the member, at the same address if you like; see " + seeMembers
	case m != nil || isInitial && s.viewIsCurrent:
		return "its data directory is empty, and the cluster exists: put its data back (never an old copy), or replace the member; see " + seeMembers
	case isInitial && s.Bootstrapped:
		return "its data directory is empty, and it could bootstrap a second cluster: see " + seeMembers +
			" if the other members have their data, or else " + seeRecover
	case s.LocalOnly: // this run changes no membership, so it cannot add the node first
		return ""
	case !isInitial && s.Bootstrapped && s.view == nil:
		return "it is not added to the cluster yet, or has lost its data, and no member answers: if their data is lost, see " + seeRecover
	case !isInitial:
		return "it is not added to the cluster yet"
	}
	// n is an initial member of a cluster that does not exist yet.
	if gone := s.removedInitialMembers(n); len(gone) > 0 {
		return fmt.Sprintf("it can bootstrap only with %s, which was removed: make every node reachable, or begin again with a new directory",
			strings.Join(gone, ", "))
	}
	return ""
}

func (s *planner) runsWithData(name string) bool {
	return s.wanted(name) != nil && s.state(name).Unreachable == "" && s.state(name).runsAsMember()
}

// removedInitialMembers returns those of n's initial members that are no longer wanted as such.
func (s *planner) removedInitialMembers(n Node) []string {
	return slices.DeleteFunc(slices.Clone(n.InitialMembers), func(name string) bool {
		other := s.wanted(name)
		return other != nil && other.InitialMembers != nil
	})
}

// NeedsNewInitialMembers reports whether an initial member was removed before the first start, so that the wanted
// nodes must bootstrap the cluster instead. That is safe only if none of them has seen the cluster, and the
// removed members cannot form a quorum.
func NeedsNewInitialMembers(w Wanted, a Actual) bool {
	s := newPlanner(w, a)
	reached := s.nodesWhere(func(Node, *State) bool { return true })
	return !s.LocalOnly && !s.Bootstrapped && len(reached) == len(w.Nodes) && slices.ContainsFunc(w.Nodes, func(n Node) bool {
		gone := len(s.removedInitialMembers(n))
		return gone > 0 && gone <= len(n.InitialMembers)/2
	})
}

// lostAfterSeconds is how long a voter must be silent to count as lost. One late reply must not suffice.
const lostAfterSeconds = 5

// isWorkingVoter reports whether m is a voter that any node has heard from recently. One node's view is not
// enough, because only its link to m may be broken.
func (s *planner) isWorkingVoter(m *replica.Member) bool {
	answers := func(seen replica.Member) bool {
		return seen.ID == m.ID && seen.Health != nil && seen.Health.SilentSeconds < lostAfterSeconds
	}
	witnesses := s.nodesWhere(func(_ Node, state *State) bool {
		return state.Status != nil && slices.ContainsFunc(state.Status.Members, answers)
	})
	return m.Voter && witnesses != nil
}

// joiningNodes returns the nodes that are to join, and have not done so yet.
func (s *planner) joiningNodes() []Node {
	return slices.DeleteFunc(slices.Clone(s.Wanted.Nodes), func(n Node) bool {
		m := s.member(n.Name)
		hasVote := m != nil && m.Voter && !s.hasPendingRemoval(n.Name)
		return n.InitialMembers != nil || hasVote && s.hasJoined(m)
	})
}

// mustPrecedeJoin reports whether n can join only after removal r, because it needs that member's name or address,
// or the cluster is full.
func (s *planner) mustPrecedeJoin(r Removal, n Node) bool {
	if s.progressOf(r) != removalDue {
		return false
	}
	return r.Name == n.Name || s.member(r.Name).Peer == n.Peer || s.lacksCapacity(n)
}

// lacksCapacity reports whether the cluster has no room for n: it has MaxMembers, or no free slot. A slot is an
// index in the address list of a protocol 3 client. That list has one address for each wanted node, so a slot beyond
// their number would be useless.
func (s *planner) lacksCapacity(n Node) bool {
	taken := len(s.view.Members)
	lacksSlot := n.TakesSlot && taken-len(s.unlistedMembers()) >= len(s.Wanted.Nodes)
	return s.member(n.Name) == nil && (taken >= clusterstate.MaxMembers || lacksSlot)
}

func (s *planner) joinsAfterARemoval(n Node) bool {
	return slices.ContainsFunc(s.Removals, func(r Removal) bool { return s.mustPrecedeJoin(r, n) })
}

// removalBlocker returns why a working voter must stay for now, or "" if it may be removed. It may be removed
// once all new nodes have joined. It may also be removed earlier, to make way for a node that it blocks. For
// that, every node still to join must have passed its checks, and be waiting only for a removal.
func (s *planner) removalBlocker(r Removal) string {
	joiningNodes := s.joiningNodes()
	for _, n := range joiningNodes {
		state := s.state(n.Name)
		hasOtherData := state.HasData && !s.isListedMember(n)
		switch {
		case !state.isUsable() || hasOtherData || n.Expired != "":
			return "it still works, and its replacement cannot be installed: " + n.Name
		case s.joinsAfterARemoval(n) && state.Isolated:
			return "it still works, and " + n.Name + " reaches no member's peer port"
		case !s.joinsAfterARemoval(n):
			return "it still works, and " + n.Name + " has not joined yet"
		}
	}
	if len(joiningNodes) > 0 && !slices.ContainsFunc(joiningNodes, func(n Node) bool { return s.mustPrecedeJoin(r, n) }) {
		return "it still works, and " + joiningNodes[0].Name + " has not joined yet"
	}
	return ""
}

// changeMembers returns the next membership change, if any. It removes lost members first, so that they no
// longer count towards the quorum, then adds nodes, and removes working voters last.
func (s *planner) changeMembers() []Step {
	if s.LocalOnly || !s.viewIsCurrent {
		return nil
	}
	var lost, added, working []Step
	for _, r := range s.Removals {
		switch m := s.member(r.Name); {
		case s.progressOf(r) != removalDue:
		case !s.isWorkingVoter(m):
			lost = append(lost, Step{Action: Remove, Member: Member{Name: m.Name, ID: m.ID}})
		case s.removalBlocker(r) == "":
			working = append(working, Step{Action: Remove, Member: Member{Name: m.Name, ID: m.ID}})
		}
	}
	for _, n := range s.joiningNodes() {
		state := s.state(n.Name)
		canStart := state.isUsable() && !state.HasData
		if canStart && s.member(n.Name) == nil && !s.joinsAfterARemoval(n) {
			added = append(added, Step{Action: Add, Member: Member{Name: n.Name, Peer: n.Peer, Client: n.Client}})
		}
	}
	// Any ready node other than the changed member can ask the leader for the change.
	for _, step := range slices.Concat(lost, added, working) {
		executors := s.nodesWhere(func(n Node, state *State) bool {
			return state.Ready && state.Status != nil && n.Name != step.Member.Name
		})
		if executors != nil && s.Refused[step.Member.Name] == "" {
			return stepsFor(executors[:1], step)
		}
	}
	return nil
}

// unlistedMembers returns the members that are neither wanted nor being removed.
func (s *planner) unlistedMembers() (names []string) {
	if s.LocalOnly || s.view == nil {
		return nil
	}
	for _, m := range s.view.Members {
		if s.wanted(m.Name) == nil && !s.hasPendingRemoval(m.Name) {
			names = append(names, m.Name)
		}
	}
	return names
}
