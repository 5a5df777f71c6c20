package plan

import (
	"slices"

	"ticketing.example/internal/replica"
)

// This file detects members whose peer port is blocked. A node behind a firewall can still dial out, so it
// joins, votes and reports ready. But the firewall may block clients too, which matters once the node is the
// leader. Only the other members, the witnesses, can tell: each checks that peer port twice a second.

// healthSeenBy returns m's health as witness knows it, or nil if m has never answered witness. canTell is
// false if witness reports no status, or is not another member that knows m.
func (s *planner) healthSeenBy(witness string, m *replica.Member) (health *replica.Health, canTell bool) {
	status := s.state(witness).Status
	if status == nil || witness == m.Name {
		return nil, false
	}
	other := slices.IndexFunc(status.Members, func(seen replica.Member) bool { return seen.Name == m.Name && seen.ID == m.ID })
	if other < 0 {
		return nil, false
	}
	return status.Members[other].Health, true
}

// lastAnswer returns the most recent reply of m's peer port to any other member, or nil.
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

// isUnreachedFor reports whether a running member's peer port has answered no other member for that many
// seconds.
func (s *planner) isUnreachedFor(seconds float64, name string) bool {
	m := s.member(name)
	isRunningMember := m != nil && s.state(name).Running
	return isRunningMember && !s.hasAnsweredWithin(seconds, m) && s.hasReadyWitness(m)
}

// hasReadyWitness reports whether a ready member can observe m. Otherwise m's silence proves nothing, because
// a witness that is not ready may be partitioned itself.
func (s *planner) hasReadyWitness(m *replica.Member) bool {
	witnesses := s.nodesWhere(func(n Node, other *State) bool {
		_, canTell := s.healthSeenBy(n.Name, m)
		return canTell && other.Ready
	})
	return witnesses != nil
}

// mayHaveWitness reports whether another wanted node can observe m, or could if it were up. None can if m is the
// only member that stays and the others run on hosts that are no longer listed.
func (s *planner) mayHaveWitness(m *replica.Member) bool {
	return slices.ContainsFunc(s.Wanted.Nodes, func(n Node) bool {
		_, canTell := s.healthSeenBy(n.Name, m)
		stays := s.member(n.Name) != nil && !s.hasPendingRemoval(n.Name)
		return canTell || stays && n.Name != m.Name
	})
}

// hasJoined reports whether an added voter works well enough to replace another voter.
func (s *planner) hasJoined(m *replica.Member) bool {
	state := s.state(m.Name)
	isDown := state.Unreachable != "" || !state.Running
	wasTried := state.Started || state.Restarted || state.Failed != ""
	switch {
	case !s.mayHaveWitness(m):
		return true
	case isDown && wasTried: // this run has seen it fail
		return false
	case isDown: // a member that was added long ago and is down now must not block removals
		return s.lastAnswer(m) != nil
	}
	return state.Ready && s.hasAnsweredWithin(lostAfterSeconds, m)
}

// awaitPeerPorts gives the other members time to reach a node that has just started, before the run blames
// its firewall.
func (s *planner) awaitPeerPorts() []Step {
	silent := s.nodesWhere(func(n Node, state *State) bool {
		return state.Ready && !state.TimedOut && s.isUnreachedFor(maxSilentSeconds, n.Name)
	})
	return stepsFor(silent, Step{Action: Wait, Why: "no other member reaches its peer port", Brief: true})
}

// whyUnreached returns a diagnosis if a member runs and no other member reaches it; otherwise "".
func (s *planner) whyUnreached(n Node) string {
	isUnreached := !s.NoStart && s.state(n.Name).Unreachable == "" && s.isUnreachedFor(lostAfterSeconds, n.Name)
	if !isUnreached || s.startBlocker(n) != "" { // if the node cannot start, the member may be another process
		return ""
	}
	return "no other member reaches its peer port " + s.member(n.Name).Peer + ": open its host's firewall for peers and clients; see " + seeMembers
}
