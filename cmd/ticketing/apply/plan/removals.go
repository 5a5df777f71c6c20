package plan

import (
	"slices"

	"ticketing.example/internal/replica"
)

// This file tells which removals are still to do. That is hard because a replacement can have the name and the address of
// the member that it replaces, and must not be removed in its place. A *wanted* node is one that the configuration
// directory lists, and a *listed* member one that the cluster does. state.go has the planner, with its view of the cluster.

// Facts are observations of the cluster that the configuration directory stores for later runs.
type Facts struct {
	Bootstrapped      bool
	Removals          []Removal        // removals that are still pending
	CancelledRemovals []string         // names of members that were to be removed, and stay
	Members           []replica.Member // wanted members that have joined; the stored facts of others stay unchanged
}

// Learn returns the facts as they are now. They must be stored before the next step, so that a
// removal is known to be done before its replacement is added.
func Learn(w Wanted, a Actual) Facts {
	s := newPlanner(w, a)
	facts := Facts{Bootstrapped: s.Bootstrapped, Removals: s.pendingRemovals()}
	if !s.viewIsCurrent {
		return facts
	}
	for _, n := range w.Nodes {
		m := s.member(n.Name)
		hasJoined := m != nil && m.ID != ""
		if !hasJoined || s.hasPendingRemoval(n.Name) {
			continue
		}
		facts.Members = append(facts.Members, *m)
		meantThisMember := func(r Removal) bool { return r.Name == n.Name && (r.ID == "" || r.ID == m.ID) }
		if slices.ContainsFunc(w.Removals, meantThisMember) {
			facts.CancelledRemovals = append(facts.CancelledRemovals, n.Name)
		}
	}
	return facts
}

// removalProgress says whether a Removal is still to do.
type removalProgress int

const (
	removalUnknown removalProgress = iota // no node that answers can tell
	removalDue                            // the listed member of that name is the one to remove
	removalOver                           // it is done, or cancelled
)

func dueIf(isMemberToRemove bool) removalProgress {
	if isMemberToRemove {
		return removalDue
	}
	return removalOver
}

// progressOf compares the member that r means with the listed member of that name, by their IDs if possible.
func (s *planner) progressOf(r Removal) removalProgress {
	if !s.viewIsCurrent {
		return removalUnknown
	}
	listed := s.member(r.Name)
	if listed == nil {
		return removalOver
	}
	successor := s.wanted(r.Name)
	// An ID is missing if the member was never seen or has not joined, or if a recovery has cleared it.
	hasBothIDs := r.ID != "" && listed.ID != ""
	// The operator has named the node again, and may mean the member itself rather than a replacement.
	mayBeCancelled := successor != nil && successor.MayStay && listed.ID == r.ID
	switch {
	case hasBothIDs && !mayBeCancelled:
		return dueIf(listed.ID == r.ID)
	case successor == nil:
		return dueIf(listed.Peer == r.Peer)
	}
	return s.progressBySuccessor(listed, successor)
}

// progressBySuccessor judges a removal whose name a wanted node, the successor, has too. The removal is over if the listed
// member is that node.
func (s *planner) progressBySuccessor(listed *replica.Member, successor *Node) removalProgress {
	hasJoined := listed.ID != ""
	hostAnswers := s.state(successor.Name).Unreachable == ""
	switch {
	case hasJoined && hostAnswers:
		return dueIf(!s.isListedMember(*successor))
	case hasJoined && listed.Peer == successor.Peer: // only the data on that host could tell the two apart
		return removalUnknown
	}
	return dueIf(listed.Peer != successor.Peer)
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

// unwantedMembers returns the members that are neither wanted nor being removed.
func (s *planner) unwantedMembers() (names []string) {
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
