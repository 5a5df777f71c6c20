package sim

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// An ambush replaces a leader that lives, at the worst moment. Its followers have a new entry, and their
// acknowledgements are slow. Then it refuses their connections. So it confirms that entry up to a second after
// another node has won. That one may fail or give leadership away at once. Random faults all but never do this.
type ambush struct {
	planned bool
	victim  uint64 // 0: none
	arrive  moment // arrival time of the acknowledgements
}

func (w *world) planAmbush() {
	clear(w.cut)
	w.ambush = ambush{}
	w.after(time.Second, func() { w.ambush.planned = !w.calm })
}

// maybeAmbush sees each message, and reports whether it has taken it.
func (w *world) maybeAmbush(from uint64, m *raftpb.Message) bool {
	a := &w.ambush
	if a.planned && m.GetType() == raftpb.MsgApp && len(m.GetEntries()) > 0 {
		*a = ambush{victim: from, arrive: w.now.add(500*time.Millisecond + w.upTo(450*time.Millisecond))}
		w.after(2*time.Millisecond, func() { w.refuseAll(from) })
		w.after(20*time.Millisecond+w.upTo(200*time.Millisecond), w.troubleWinner)
		w.after(1200*time.Millisecond, w.planAmbush)
	}
	if m.GetTo() != a.victim || m.GetType() != raftpb.MsgAppResp && m.GetType() != raftpb.MsgHeartbeatResp {
		return false
	}
	to := w.node(a.victim)
	w.at(a.arrive, func() { to.deliver(func() { _ = to.core.Step(m) }) })
	return true
}

// refuseAll cuts a node off, as a firewall does that rejects.
func (w *world) refuseAll(id uint64) {
	for _, n := range w.nodes {
		if n.id != id {
			w.cut[[2]uint64{id, n.id}], w.cut[[2]uint64{n.id, id}] = true, true
			for i := range 10 {
				w.after(time.Duration(i)*5*time.Millisecond, func() { n.refusedBy(id) })
			}
		}
	}
}

func (w *world) troubleWinner() {
	n := w.leader()
	switch kind := w.rng.IntN(4); {
	case n == nil || n.id == w.ambush.victim:
	case kind == 0:
		n.deliver(func() { _ = n.core.Transfer(0) })
	case kind == 1:
		n.crash()
		w.after(w.upTo(100*time.Millisecond), n.start)
	}
}

func (n *node) refusedBy(id uint64) {
	n.deliver(func() { _ = n.core.Step(&raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), From: &id}) })
}
