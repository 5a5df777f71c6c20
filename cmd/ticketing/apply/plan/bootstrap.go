package plan

import (
	"errors"
	"slices"
	"strings"
)

// Empty hosts may be new, or may have lost a cluster together with every record of it. So only the operator's order,
// Wanted.Init, bootstraps one. The order fails wherever a cluster is known, so that it cannot stay in a pipeline.

const seeNoData = seeRecover + "#no-data-survives"

// refuseInit returns an error unless the directory and all hosts agree that there is no cluster.
func refuseInit(w Wanted, a Actual) error {
	s := newPlanner(w, a)
	var known []string
	hasInitialMember := slices.ContainsFunc(s.Wanted.Nodes, func(n Node) bool { return n.InitialMembers != nil })
	if w.Bootstrapped || !hasInitialMember {
		known = append(known, "the directory")
	}
	known = append(known, s.nodesWhere(func(_ Node, state *State) bool { return state.knowsCluster() })...)
	single := s.nodesWhere(func(_ Node, state *State) bool { return state.Rejected != "" && state.SingleServer })
	switch unchecked := s.unchecked(); {
	case known != nil:
		return errors.New("--init is only for a new cluster, and one is known to " + strings.Join(known, ", ") + ". Nothing was changed. " +
			"Run this without --init, also to finish an interrupted set-up. If the cluster has lost all its data, see " + seeNoData)
	case single != nil:
		return errors.New("--init would forget the locks and tokens of the single server on " + strings.Join(single, ", ") + ". Nothing was changed. " +
			"Import them, which sets up the cluster without --init; see docs/operating/import.md")
	case unchecked != nil:
		return errors.New("--init needs every host to answer and to pass its check, since any may have the data of a cluster: " +
			strings.Join(unchecked, ", ") + " did not. Nothing was changed. Remove the cause, and run this again with --init")
	}
	return nil
}

// unchecked returns the nodes whose hosts have not answered or have failed their check. Any may have a cluster's data.
func (s *planner) unchecked() (names []string) {
	for _, n := range s.Wanted.Nodes {
		if !s.state(n.Name).isUsable() {
			names = append(names, n.Name)
		}
	}
	return names
}

// initialize passes the operator's order to one node, once the nodes have found each other.
func (s *planner) initialize() []Step {
	isOrdered := s.nodesWhere(func(_ Node, state *State) bool { return state.Initialized }) != nil
	if !s.Init || s.Bootstrapped || isOrdered {
		return nil
	}
	ready := s.nodesWhere(func(_ Node, state *State) bool {
		return state.isUsable() && state.Status != nil && state.Status.ReadyForInit
	})
	return stepsFor(ready[:min(len(ready), 1)], Step{Action: Init})
}

// lacksInit reports whether a run on all hosts has neither a cluster, nor the order to bootstrap one.
func (s *planner) lacksInit() bool {
	isPartialRun := s.LocalOnly || s.NoStart
	return !isPartialRun && !s.Bootstrapped && !s.Init
}

// Advice says which command goes on after a run that has left a node in another state than the wanted one.
func Advice(w Wanted, a Actual) string {
	switch s := newPlanner(w, a); {
	case s.lacksInit() && s.unchecked() == nil:
		return "Neither the directory nor a host knows of a cluster. If it is new, run this again with --init. " +
			"If it has lost its data, see " + seeNoData + " first"
	case s.Init && s.Bootstrapped:
		return "The cluster exists now. Remove the cause, and run this again without --init"
	case s.Init:
		return "Remove the cause, and run this again with --init"
	}
	return "Remove the cause, and run this again"
}
