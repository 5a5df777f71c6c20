package cluster

import (
	"slices"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/state"
)

// view is what other goroutines may know of the core. It is replaced when any
// of it changes.
type view struct {
	Role     core.Role
	Term     uint64
	Lead     uint64
	Index    uint64 // index that the members are of
	Members  []state.Member
	Voters   []uint64
	Learners []uint64
	Format   int  // the oldest that can follow the log
	Paused   bool // the state has a pause
}

func (v *view) member(id uint64) (state.Member, bool) {
	i := slices.IndexFunc(v.Members, func(m state.Member) bool { return m.ID == id })
	if id == 0 || i < 0 {
		return state.Member{}, false
	}
	return v.Members[i], true
}

func (v *view) isMember(id uint64) bool {
	_, ok := v.member(id)
	return ok
}

func (v *view) named(name string) (state.Member, bool) {
	i := slices.IndexFunc(v.Members, func(m state.Member) bool { return m.Name == name })
	if i < 0 {
		return state.Member{}, false
	}
	return v.Members[i], true
}

// publishIf publishes if there is news, or if the leader has changed.
func (n *Node) publishIf(news bool) {
	n.meter.commit.Store(n.core.Commit())
	n.meter.applied.Store(n.core.Machine().Index())
	lead := n.core.Leader()
	if v := n.view.Load(); news || v.Lead != lead || v.Term != n.core.Term() || v.Role != n.core.Role() || v.Format != n.core.Machine().Format() || v.Paused && !n.paused() {
		n.publish()
	}
}

func (n *Node) paused() bool {
	_, ok := n.core.Machine().Pause()
	return ok
}

// currentView returns the view of the core as it is.
func (n *Node) currentView() *view {
	return &view{
		Role: n.core.Role(), Term: n.core.Term(), Lead: n.core.Leader(), Index: n.core.Machine().Index(),
		Format: n.core.Machine().Format(), Paused: n.paused(),
		Members:  n.core.Machine().Members(),
		Voters:   slices.Clone(n.core.Conf().GetVoters()),
		Learners: slices.Clone(n.core.Conf().GetLearners()),
	}
}

func (n *Node) publish() {
	old, v := n.view.Load(), n.currentView()
	n.view.Store(v)
	before, _ := old.member(old.Lead)
	if leader, ok := v.member(v.Lead); ok && leader.ID != before.ID {
		n.meter.leaders.Add(1)
		n.log.Info("leader elected", "leader", leader.Name, "term", v.Term)
	}
	n.refreshTraits()
	n.links.membersChanged()
	if _, was := old.member(n.id); was {
		if _, is := v.member(n.id); !is {
			n.stop(errRemoved)
		}
	}
}
