package plan

import (
	"slices"

	clusterstate "ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
)

// This file orders the membership changes. A voter that still works is removed only after the new nodes have joined,
// unless one of them needs its name, its address or its room in the cluster. removals.go says which removals are due,
// and state.go has the planner.

// changeMembers returns the next membership change, if any. It removes lost members first, so that they no
// longer count towards the quorum, then adds nodes, and removes working voters last.
func (s *planner) changeMembers() []Step {
	if s.LocalOnly || !s.viewIsCurrent {
		return nil
	}
	var lost, added, working []Step
	for _, r := range s.Removals {
		if s.progressOf(r) != removalDue {
			continue
		}
		m := s.member(r.Name)
		remove := Step{Action: Remove, Member: Member{Name: m.Name, ID: m.ID}}
		if !s.isWorkingVoter(m) {
			lost = append(lost, remove)
		} else if s.removalBlocker(r) == "" {
			working = append(working, remove)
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
		hasVote := m != nil && m.Voter && !s.hasPendingRemoval(n.Name) // otherwise m is the member that n replaces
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
	lacksSlot := n.TakesSlot && taken-len(s.unwantedMembers()) >= len(s.Wanted.Nodes)
	return s.member(n.Name) == nil && (taken >= clusterstate.MaxMembers || lacksSlot)
}

func (s *planner) joinsAfterARemoval(n Node) bool {
	return slices.ContainsFunc(s.Removals, func(r Removal) bool { return s.mustPrecedeJoin(r, n) })
}
