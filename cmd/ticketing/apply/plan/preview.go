package plan

import (
	"maps"
	"slices"

	"ticketing.example/internal/replica"
)

// Preview simulates a run of "cluster apply" in which no step fails, for --dry-run. It calls Next on a copy of
// the nodes' states, and predicts each step's effect. It returns the steps, without waits, and the outcomes.
func Preview(w Wanted, now Actual) (all []Step, end []Outcome) {
	a := Actual{Nodes: map[string]*State{}, Refused: map[string]string{}}
	maps.Copy(a.Refused, now.Refused)
	for name, state := range now.Nodes {
		a.Nodes[name] = new(*state)
	}
	for {
		w.Removals = Learn(w, a).Removals // drops the removals that are done
		steps := Next(w, a)
		if steps == nil {
			return all, Outcomes(w, a)
		}
		s := newPlanner(w, a)
		for _, step := range steps {
			if step.Action == Wait {
				a.RecordTimeout(step.On)
				continue
			}
			a.Record(step, "")
			all = append(all, step)
		}
		s.predict(steps)
	}
}

// predict updates the nodes' reports as if the steps had succeeded. All simulated members share one cluster status.
func (s *planner) predict(steps []Step) {
	shared := s.sharedStatus()
	s.applySteps(shared, steps)
	running := s.nodesWhere(func(_ Node, state *State) bool { return state.Running })
	if s.view == nil { // no node reports the members
		shared.Members = append(shared.Members, s.assumedMembers()...)
		if !s.formsCluster(shared.Members, running) {
			return
		}
	}
	s.view = shared
	for _, name := range running {
		s.predictReadiness(name, steps)
	}
}

// sharedStatus returns a copy of the best status, which is newer than all that the nodes have reported.
func (s *planner) sharedStatus() *replica.Status {
	if s.view == nil {
		return &replica.Status{Applied: 1} // newPlanner ignores a status with Applied 0
	}
	shared := &replica.Status{Applied: s.view.Applied + 1, Leader: s.view.Leader, QuorumLost: s.view.QuorumLost, Members: slices.Clone(s.view.Members)}
	for i := range shared.Members {
		shared.Members[i].Health = s.commonHealth(&shared.Members[i])
	}
	return shared
}

// applySteps makes the steps' direct changes to the nodes' states, and to the members in shared.
func (s *planner) applySteps(shared *replica.Status, steps []Step) {
	for _, step := range steps {
		state := s.state(step.On)
		switch step.Action {
		case Install, Reload:
			state.Changed = nil
		case Start, Restart:
			state.Running = true
			state.Outdated = nil
			state.OldSecrets = false
			state.LacksJoin = false
		case Add:
			shared.Members = append(shared.Members, replica.Member{Name: step.Member.Name, Peer: step.Member.Peer})
		case Remove:
			shared.Members = slices.DeleteFunc(shared.Members, func(m replica.Member) bool { return m.Name == step.Member.Name })
		}
	}
}

// assumedMembers returns the nodes with data, or the initial members of a new cluster.
func (s *planner) assumedMembers() (members []replica.Member) {
	for _, n := range s.Wanted.Nodes {
		state := s.state(n.Name)
		bootstraps := !s.Bootstrapped && !s.lacksInit() && n.InitialMembers != nil
		if state.HasData || bootstraps {
			members = append(members, replica.Member{Name: n.Name, Peer: n.Peer, ID: state.MemberID, Voter: true, Health: justAnswered()})
		}
	}
	return members
}

// formsCluster reports whether there are members, and all of them run. A run on one host assumes that the others do.
func (s *planner) formsCluster(members []replica.Member, running []string) bool {
	if len(members) == 0 {
		return false
	}
	isStopped := func(m replica.Member) bool { return !slices.Contains(running, m.Name) }
	return s.LocalOnly || !slices.ContainsFunc(members, isStopped)
}

// predictReadiness updates a running node, and its member in s.view. A member becomes ready once this run has started
// it, or when any node starts.
func (s *planner) predictReadiness(name string, steps []Step) {
	state, m := s.state(name), s.member(name)
	if m != nil && m.ID == "" && !state.HasData { // the node joins, and gets a made-up ID
		m.ID, state.MemberID = "new", "new"
	}
	if m == nil || m.ID != state.MemberID { // the node is no member
		state.Ready = false
		return
	}
	wasReady := state.Ready
	state.Ready = wasReady || state.Started || state.Restarted || slices.ContainsFunc(steps, isStart)
	state.HasData = true
	state.Status = s.view
	m.Voter = m.Voter || state.Ready
	hasMoved := state.Restarted && m.Peer != s.wanted(name).Peer
	if state.Ready && (!wasReady || hasMoved) { // assume that the peer port will answer
		m.Health = justAnswered()
	}
}

// justAnswered returns the health of a member that has just answered, which is the zero value.
func justAnswered() *replica.Health { return &replica.Health{} }

// commonHealth returns a member's health for the shared status, from what any node has heard of the member.
func (s *planner) commonHealth(m *replica.Member) *replica.Health {
	switch {
	case s.hasReadyWitness(m):
		return s.lastAnswer(m)
	case s.wanted(m.Name) != nil && s.state(m.Name).Ready:
		return justAnswered()
	}
	return m.Health
}

func isStart(step Step) bool { return step.Action == Start }
