package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"ticketing.example/cluster/state"
)

// maxHeard is how many disks a peerTable holds before it drops those that are of no use.
const maxHeard = 4 * state.MaxMembers

// peerTable is what each node, this one included, last said of itself. A published table and its
// entries never change, so readers take no lock.
type peerTable struct {
	byID      map[uint64]*heard
	answering map[string]uint64 // by member name: the disk that last answered at its address, which may be another than the member's

	slot         *uint8   // that this node has chosen; nil: none
	supersedes   []uint64 // as in storage.Notes
	supersededBy string   // likewise
}

// heard is the last answer of one disk. It outlasts the node's outage. Its traits (format, slot and
// settings) also follow the node's own questions.
type heard struct {
	helloAnswer
	at      time.Time // of the answer; zero: there was none
	greeted time.Time // when the node last told its traits
	behind  uint64    // entries that it lacked when it answered

	// goal is an index that it had applied at goalSet. The next one is set when this node has reached it.
	goal    uint64
	goalSet time.Time
	reached bool // an earlier goal
}

var nothingHeard heard

// of returns what a disk has said; never nil.
func (t *peerTable) of(id uint64) *heard { return cmp.Or(t.byID[id], &nothingHeard) }

// named returns what was answered at a member's address; never nil.
func (t *peerTable) named(name string) *heard { return t.of(t.answering[name]) }

// edit returns an entry of an unpublished table that may be changed.
func (t *peerTable) edit(id uint64) *heard {
	h := *t.of(id)
	if id != 0 { // which stands for all members that have not joined
		t.byID[id] = &h
	}
	return &h
}

// updatePeers publishes a changed table, and draws the consequences.
func (n *Node) updatePeers(change func(*peerTable)) {
	n.traits.mu.Lock()
	defer n.traits.mu.Unlock()
	old, v := n.peers.Load(), n.view.Load()
	t := new(*old)
	t.byID, t.answering = maps.Clone(t.byID), maps.Clone(t.answering)
	if len(t.byID) >= maxHeard {
		answering := slices.Collect(maps.Values(t.answering))
		maps.DeleteFunc(t.byID, func(id uint64, _ *heard) bool { return !v.isMember(id) && !slices.Contains(answering, id) })
	}
	change(t)
	n.maybeChooseSlot(t, v)
	t.edit(n.id).setTraits(&hello{Format: ownFormat, Slot: new(n.slotIn(t)), Settings: n.settings()})
	n.peers.Store(t)
	n.maybeSaveNotes(old)
	n.judgeTraits(t, v)
}

// compareTraits runs whenever the members may have changed, and as time passes.
func (n *Node) compareTraits() { n.updatePeers(func(*peerTable) {}) }

func (h *heard) setTraits(said *hello) {
	h.greeted, h.Format, h.Slot, h.Settings = time.Now(), said.Format, said.Slot, said.Settings
}

// noteTraits records a member's question.
func (n *Node) noteTraits(said *hello) {
	n.updatePeers(func(t *peerTable) { t.edit(said.ID).setTraits(said) })
}

// note records the answer that came from a member's address.
func (n *Node) note(name string, a *helloAnswer) {
	n.updatePeers(func(t *peerTable) {
		h, now := t.edit(a.ID), time.Now()
		if n.meter.applied.Load() >= h.goal {
			h.goal, h.goalSet, h.reached = a.Applied, now, !h.at.IsZero()
		}
		h.helloAnswer, h.at, h.greeted, h.behind = *a, now, now, n.behind(a.Applied)
		t.answering[name] = a.ID
		if n.view.Load().isMember(a.ID) || a.lists(n.id) {
			t.recall(a.Traits)
			t.supersedes = union(t.supersedes, a.Supersedes)
		}
	})
}

// forget drops a member that was removed.
func (n *Node) forget(m state.Member) {
	n.updatePeers(func(t *peerTable) {
		delete(t.answering, m.Name)
		delete(t.byID, m.ID)
	})
}
