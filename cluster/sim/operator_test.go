package sim

import (
	"fmt"
	"slices"
	"time"

	"ticketing.example/cluster/core"
)

const maxMembers = 5

// administer makes one request of an operator. As in package cluster, a node that is only elected takes it too.
func (n *node) administer() {
	w := n.w
	if w.calm || n.core.Role() == core.Follower {
		return
	}
	members := n.core.Machine().Members()
	m := members[w.rng.IntN(len(members))]
	switch kind := w.rng.IntN(8); {
	case kind == 0:
		_ = n.core.Resume()
	case kind == 1:
		m.Client = fmt.Sprint("c", w.events)
		_ = n.core.SetMember(m)
	case kind < 5 && m.ID != n.id:
		_ = n.core.Remove(m) // Raft may have a change in flight
	case len(members) < maxMembers:
		n.addMember()
	}
}

// addMember proposes a new node, which is not used again if the proposal is lost.
func (n *node) addMember() {
	next := uint64(len(n.w.nodes) + 1)
	if n.core.AddLearner(memberOf(next)) == nil {
		newcomer(n.w)
	}
}

// observe lets the operator and the finale react to a notice. The next request often follows a change at once.
func (w *world) observe(n *node, notice core.Notice) {
	switch notice.Kind {
	case core.NoticeLead:
		w.note("n%d leads", n.id)
	case core.NoticeDepose:
		w.note("n%d stops serving", n.id)
	case core.NoticeTransfer:
		w.finale.transferFailed(n)
	}
	if notice.Kind != core.NoticeMembers || !w.wrong.operator {
		return
	}
	_, member := n.core.Machine().Member(n.id)
	if n.wasMember && !member {
		n.removedItself = true
		n.stopAsRemoved()
	}
	n.wasMember = member
	if w.chance(0.5) {
		w.after(w.upTo(20*time.Millisecond), func() { n.deliver(n.administer) })
	}
}

// exchangeHellos stops each node that a peer with a newer state does not list, as links.checkRefusal does.
func (w *world) exchangeHellos() {
	w.after(w.upTo(500*time.Millisecond), w.exchangeHellos)
	for _, n := range w.nodes {
		if !n.runs() {
			continue
		}
		own := n.core.Machine()
		if _, member := own.Member(n.id); !member {
			continue
		}
		dropsIt := func(peer *node) bool {
			if _, known := own.Member(peer.id); !known || !n.reaches(peer) {
				return false
			}
			_, listed := peer.core.Machine().Member(n.id)
			return !listed && peer.core.Machine().Index() > own.Index()
		}
		if slices.ContainsFunc(w.nodes, dropsIt) {
			w.seen.removals++
			n.stopAsRemoved()
		}
	}
}

// stopAsRemoved ends the process. The operator retires its host, or a service manager starts it again.
func (n *node) stopAsRemoved() {
	boot := n.boot
	n.w.after(0, func() {
		if !n.up || n.boot != boot {
			return
		}
		n.crash()
		n.lost = n.w.calm || n.w.chance(0.5)
		n.w.after(n.w.upTo(time.Second), n.start)
	})
}
