package plan

import (
	"fmt"
	"slices"
	"strings"
)

// Facts are what the directory must remember of the cluster.
type Facts struct {
	Bootstrapped bool
	Removals     []Removal         // those that are not done
	Disks        map[string]string // the ids of wanted members, by name; others are unchanged
}

// Learn returns the facts as they are now. They must be stored before the next step, so that a
// removal is known to be done before its replacement is added.
func Learn(w Wanted, a Actual) Facts {
	s := newSituation(w, a)
	facts := Facts{Bootstrapped: s.Bootstrapped, Removals: s.pendingRemovals(), Disks: map[string]string{}}
	for _, n := range w.Nodes {
		if m := s.member(n.Name); s.current && m != nil && m.ID != "" && !s.isLeaving(n.Name) {
			facts.Disks[n.Name] = m.ID
		}
	}
	return facts
}

// target says whether the member with a removal's name is the one that the removal means.
type target int

const (
	targetUnknown target = iota
	targetPresent
	targetGone
)

func (s *situation) targetOf(r Removal) target {
	m, successor := s.member(r.Name), s.wanted(r.Name)
	presentIf := func(same bool) target {
		if same {
			return targetPresent
		}
		return targetGone
	}
	switch {
	case !s.current:
		return targetUnknown
	case m == nil:
		return targetGone
	case r.ID != "":
		return presentIf(m.ID == r.ID)
	case successor == nil:
		return presentIf(m.Peer == r.Peer)
	case m.Peer != successor.Peer:
		return targetPresent
	case m.Peer != r.Peer || m.ID == "":
		return targetGone
	}
	// Both have one name and one address, so only that host can tell them apart.
	host := s.state(r.Name)
	if host.Unreachable != "" {
		return targetUnknown
	}
	return presentIf(host.Disk != m.ID || !host.Fresh)
}

func (s *situation) pendingRemovals() []Removal {
	return slices.DeleteFunc(slices.Clone(s.Removals), func(r Removal) bool { return s.targetOf(r) == targetGone })
}

func (s *situation) isLeaving(name string) bool {
	return slices.ContainsFunc(s.pendingRemovals(), func(r Removal) bool { return r.Name == name })
}

const (
	seeMembers = "docs/operating/members.md"
	seeRecover = "docs/operating/recover.md"
)

// obstacle says why a node must not be started or restarted; empty: it may.
func (s *situation) obstacle(n Node) string {
	state, m := s.state(n.Name), s.member(n.Name)
	switch {
	case s.isLeaving(n.Name) && (s.current || !state.HasData):
		return "the member that it replaces is not removed yet"
	case state.HasData && s.current && (m == nil || m.ID != state.Disk):
		return "its data is not that of a member: stop it, and move the contents of its data directory away; see " + seeMembers
	case state.HasData:
		return ""
	case m != nil && (m.ID == "" || m.ID == state.Disk): // the cluster waits for it
		if n.Founders == nil || slices.ContainsFunc(n.Founders, s.hindersBootstrap) {
			return ""
		}
		return "its data directory is empty, and it could bootstrap a second cluster, since no initial member runs with data: " +
			"replace the member, at the same address if you like; see " + seeMembers
	case m != nil || n.Founders != nil && s.current:
		return "its data directory is empty, and the cluster exists: put its data back, or replace the member; see " + seeMembers
	case n.Founders != nil && s.Bootstrapped:
		return "its data directory is empty, and it could bootstrap a second cluster: see " + seeMembers +
			" if the other members have their data, or else " + seeRecover
	case s.Alone:
		return ""
	case n.Founders == nil:
		return "it is not added to the cluster yet"
	}
	if gone := s.goneFounders(n); len(gone) > 0 {
		return fmt.Sprintf("it can bootstrap only with %s, which was removed: make every node reachable, or begin again with a new directory",
			strings.Join(gone, ", "))
	}
	return ""
}

// hindersBootstrap reports whether a founder runs with data: the other founders then wait for the leader.
func (s *situation) hindersBootstrap(name string) bool {
	return s.wanted(name) != nil && s.state(name).Unreachable == "" && s.state(name).isMember()
}

func (s *situation) goneFounders(n Node) []string {
	return slices.DeleteFunc(slices.Clone(n.Founders), func(name string) bool {
		other := s.wanted(name)
		return other != nil && other.Founders != nil
	})
}

// NeedsNewFounders reports whether an initial member was removed before the first start, so that the
// wanted nodes must bootstrap the cluster instead. None of them has seen it, and the removed ones are no quorum.
func NeedsNewFounders(w Wanted, a Actual) bool {
	s := newSituation(w, a)
	reached := s.those(func(Node, *State) bool { return true })
	return !s.Alone && !s.Bootstrapped && len(reached) == len(w.Nodes) && slices.ContainsFunc(w.Nodes, func(n Node) bool {
		gone := len(s.goneFounders(n))
		return gone > 0 && gone <= len(n.Founders)/2
	})
}

// isNeeded reports whether a removal would give up a vote, with nothing to take its place.
func (s *situation) isNeeded(r Removal) bool {
	m := s.member(r.Name)
	return s.targetOf(r) == targetPresent && m.Voter && isSound(m) && s.wanted(r.Name) != nil && !s.state(r.Name).isUsable()
}

// changeMembers removes before it adds, so that a lost member no longer counts towards the quorum.
func (s *situation) changeMembers() []Step {
	if s.Alone || !s.current {
		return nil
	}
	through := func(other string) []string {
		return s.those(func(n Node, state *State) bool { return state.Ready && state.Status != nil && n.Name != other })
	}
	for _, r := range s.Removals {
		if on := through(r.Name); s.targetOf(r) == targetPresent && !s.isNeeded(r) && s.Refused[r.Name] == "" && on != nil {
			return []Step{{Action: Remove, On: on[0], Member: Member{Name: r.Name, ID: s.member(r.Name).ID}}}
		}
	}
	for _, n := range s.Wanted.Nodes {
		state := s.state(n.Name)
		if n.Founders == nil && s.member(n.Name) == nil && state.isUsable() && !state.HasData && s.Refused[n.Name] == "" {
			return []Step{{Action: Add, On: through(n.Name)[0], Member: Member{Name: n.Name, Peer: n.Peer, Client: n.Client}}}
		}
	}
	return nil
}

// unlisted returns the members that the directory does not list.
func (s *situation) unlisted() (names []string) {
	if s.Alone || s.view == nil {
		return nil
	}
	for _, m := range s.view.Members {
		if s.wanted(m.Name) == nil {
			names = append(names, m.Name)
		}
	}
	return names
}
