package plan

import (
	"fmt"
	"slices"
	"strings"
)

// This file decides whether a node may start. A start with the wrong data, or with none, could give a member two
// processes, or bootstrap a second cluster.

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
	isSurelyNew := !s.LocalOnly && !s.Bootstrapped && len(reached) == len(w.Nodes)
	return isSurelyNew && slices.ContainsFunc(w.Nodes, func(n Node) bool {
		gone := len(s.removedInitialMembers(n))
		return gone > 0 && gone <= len(n.InitialMembers)/2
	})
}
