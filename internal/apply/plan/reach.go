package plan

import (
	"slices"

	"ticketing.example/cluster/replica"
)

// A node behind its own firewall dials out, so it joins, votes and is ready. Once it leads, clients
// may reach no leader. Only the other members can tell: they ask at its peer port twice a second.

// healthSeenBy returns the health of a member as a node knows it; nil: the member has never answered it.
// canTell is false if the node tells no status, or is not another member that knows this one.
func (s *planner) healthSeenBy(witness string, m *replica.Member) (health *replica.Health, canTell bool) {
	status := s.state(witness).Status
	if status == nil || witness == m.Name {
		return nil, false
	}
	own := slices.IndexFunc(status.Members, func(seen replica.Member) bool { return seen.Name == witness && seen.Health != nil })
	other := slices.IndexFunc(status.Members, func(seen replica.Member) bool { return seen.Name == m.Name && seen.ID == m.ID })
	if own < 0 || other < 0 {
		return nil, false
	}
	return status.Members[other].Health, true
}

// lastAnswer returns the latest answer from a member's peer port to another member; nil: none is known.
func (s *planner) lastAnswer(m *replica.Member) (latest *replica.Health) {
	for _, witness := range s.nodesWhere(func(Node, *State) bool { return true }) {
		health, _ := s.healthSeenBy(witness, m)
		if health != nil && (latest == nil || health.SilentSeconds < latest.SilentSeconds) {
			latest = health
		}
	}
	return latest
}

func (s *planner) hasAnsweredWithin(seconds float64, m *replica.Member) bool {
	answer := s.lastAnswer(m)
	return answer != nil && answer.SilentSeconds < seconds
}

// isUnreachedFor reports whether a member runs, and its peer port has answered no other member for so long.
func (s *planner) isUnreachedFor(seconds float64, name string) bool {
	m := s.member(name)
	isRunningMember := m != nil && s.state(name).Running
	return isRunningMember && !s.hasAnsweredWithin(seconds, m) && s.hasReadyWitness(m)
}

// hasReadyWitness reports whether a member's silence means anything: a node that is not ready may be cut off itself.
func (s *planner) hasReadyWitness(m *replica.Member) bool {
	witnesses := s.nodesWhere(func(n Node, other *State) bool {
		_, canTell := s.healthSeenBy(n.Name, m)
		return canTell && other.Ready
	})
	return witnesses != nil
}

// hasJoined reports whether a voter that was added can take the place of another one.
func (s *planner) hasJoined(m *replica.Member) bool {
	state := s.state(m.Name)
	isDown := state.Unreachable != "" || !state.Running
	wasTried := state.Started || state.Restarted || state.Failed != ""
	switch {
	case len(s.Wanted.Nodes) == 1: // no other node can be asked
		return true
	case isDown && wasTried: // this run has seen it fail
		return false
	case isDown: // it may have been added long ago, and then holds nothing back
		return s.lastAnswer(m) != nil
	}
	return state.Ready && s.hasAnsweredWithin(lostAfterSeconds, m)
}

// awaitPeerPorts gives a member that has just started the time to be asked, before the run blames its firewall.
func (s *planner) awaitPeerPorts() []Step {
	silent := s.nodesWhere(func(n Node, state *State) bool {
		return state.Ready && !state.TimedOut && s.isUnreachedFor(maxSilentSeconds, n.Name)
	})
	return stepsFor(silent, Step{Action: Wait, Why: "no other member reaches its peer port", Brief: true})
}

// whyUnreached is empty unless a member runs, and no other member reaches it.
func (s *planner) whyUnreached(n Node) string {
	isUnreached := !s.NoStart && s.state(n.Name).Unreachable == "" && s.isUnreachedFor(lostAfterSeconds, n.Name)
	if !isUnreached || s.startBlocker(n) != "" { // with an obstacle, the member may be another process
		return ""
	}
	return "no other member reaches its peer port " + s.member(n.Name).Peer + ": open its host's firewall for peers and clients; see " + seeMembers
}
