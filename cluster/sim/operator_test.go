package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/internal/removal"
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

// insist repeats an operator's request on whichever node leads, as the command does, until request returns true.
func (w *world) insist(request func(leader *core.Core) (done bool)) {
	done := false
	if n := w.leader(); n != nil && n.runs() {
		n.deliver(func() { done = request(n.core) })
	}
	if !done {
		w.after(100*time.Millisecond, func() { w.insist(request) })
	}
}

func (w *world) add(n *node) {
	w.insist(func(leader *core.Core) bool {
		_, isMember := leader.Machine().Member(n.id)
		if !isMember {
			_ = leader.AddLearner(memberOf(n.id))
		}
		return isMember
	})
}

// remove does what Node.RemoveMember does. It gives up if a leader that is to be removed cannot transfer leadership.
func (w *world) remove(n *node) {
	w.after(0, w.exchangeHellos)
	transferred := false
	w.insist(func(leader *core.Core) bool {
		m, isMember := leader.Machine().Member(n.id)
		switch {
		case !isMember:
			return true
		case leader != n.core:
			_ = leader.Remove(m)
			return false
		case transferred:
			return !leader.Transferring()
		}
		transferred = true
		return leader.Transfer(0) != nil
	})
}

// observe lets the operator and the finale react to a notice. The next request often follows a change at once.
func (w *world) observe(n *node, notice core.Notice) {
	switch notice.Kind {
	case core.NoticeLead:
		w.note("n%d leads", n.id)
		w.epochs = append(w.epochs, w.now)
	case core.NoticeDepose:
		w.note("n%d stops serving", n.id)
	case core.NoticeTransfer:
		w.finale.transferFailed(n)
	}
	if notice.Kind != core.NoticeMembers || !w.stopsRemoved() {
		return
	}
	_, member := n.core.Machine().Member(n.id)
	if n.wasMember && !member {
		n.removedAt = cmp.Or(n.removedAt, w.now)
	}
	n.wasMember = member
	if w.wrong.operator && w.chance(0.5) {
		w.after(w.upTo(20*time.Millisecond), func() { n.deliver(n.administer) })
	}
}

// stopsRemoved reports whether removed nodes stop. Otherwise they may be added again.
func (w *world) stopsRemoved() bool { return w.wrong.operator || w.wrong.voters != 0 }

// exchangeHellos does for each node what cluster/removed.go does.
func (w *world) exchangeHellos() {
	w.after(w.upTo(500*time.Millisecond), w.exchangeHellos)
	for _, n := range w.nodes {
		if !n.runs() {
			continue
		}
		if n.removedAt == 0 && slices.ContainsFunc(w.nodes, n.isDroppedBy) {
			w.seen.removals++
			n.removedAt = w.now
		}
		if n.removedAt != 0 && removal.MayStop(n.countVoters(), time.Duration(w.now-n.removedAt)) {
			n.stopAsRemoved()
		}
	}
}

func (n *node) lists(other *node) bool {
	_, isMember := n.core.Machine().Member(other.id)
	return isMember
}

// isDroppedBy reports whether a peer answers with a newer list of members that lacks this node.
func (n *node) isDroppedBy(peer *node) bool {
	if !n.lists(n) || !n.lists(peer) || !n.reaches(peer) {
		return false
	}
	return !peer.lists(n) && peer.core.Machine().Index() > n.core.Machine().Index()
}

func (n *node) countVoters() (voters removal.Voters) {
	for _, peer := range n.peers() {
		switch {
		case !n.reaches(peer):
			voters.Silent++
		case peer.lists(n):
			voters.Unaware++
		default:
			voters.Aware++
		}
	}
	return voters
}

// stopAsRemoved ends the process. The operator retires its host, or a service manager starts it again.
func (n *node) stopAsRemoved() {
	boot := n.boot
	n.w.after(0, func() {
		if !n.up || n.boot != boot {
			return
		}
		n.w.note("n%d stops, because it was removed", n.id)
		n.crash()
		n.lost = n.w.calm || n.w.chance(0.5)
		n.w.after(n.w.upTo(time.Second), n.start)
	})
}
