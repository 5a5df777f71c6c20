package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"ticketing.example/cluster/state"
)

// maxPeerInfos is how many disks a peerTable holds before it drops those that are of no use.
const maxPeerInfos = 4 * state.MaxMembers

// peerTable is what each node, this one included, last said of itself. A published table and its
// entries never change, so readers take no lock.
type peerTable struct {
	byID     map[uint64]*peerInfo
	idByName map[string]uint64 // by member name: the disk that last answered at its address, which may be another than the member's

	slot         *uint8   // that this node has chosen; nil: none
	supersedes   []uint64 // as in storage.Notes
	supersededBy string   // likewise
}

// peerInfo is the last answer of one disk. It outlasts the node's outage. Its traits (format, slot and
// settings) also follow the node's own questions.
type peerInfo struct {
	helloAnswer
	answeredAt time.Time // of the answer; zero: there was none
	traitsAt   time.Time // when the node last told its traits
	behind     uint64    // entries that it lacked when it answered

	// catchUpIndex is an index that it had applied at catchUpSetAt. The next one is set when this node has reached it.
	catchUpIndex uint64
	catchUpSetAt time.Time
	caughtUpOnce bool // an earlier goal
}

var noPeerInfo peerInfo

// of returns what a disk has said; never nil.
func (t *peerTable) of(id uint64) *peerInfo { return cmp.Or(t.byID[id], &noPeerInfo) }

// named returns what was answered at a member's address; never nil.
func (t *peerTable) named(name string) *peerInfo { return t.of(t.idByName[name]) }

// edit returns an entry of an unpublished table that may be changed.
func (t *peerTable) edit(id uint64) *peerInfo {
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
	t.byID, t.idByName = maps.Clone(t.byID), maps.Clone(t.idByName)
	if len(t.byID) >= maxPeerInfos {
		answering := slices.Collect(maps.Values(t.idByName))
		maps.DeleteFunc(t.byID, func(id uint64, _ *peerInfo) bool { return !v.isMember(id) && !slices.Contains(answering, id) })
	}
	change(t)
	n.maybeChooseSlot(t, v)
	t.edit(n.id).setTraits(&hello{Format: ownFormat, Slot: new(n.slotIn(t)), Settings: n.settings()})
	n.peers.Store(t)
	n.maybeSaveNotes(old)
	n.applyTraits(t, v)
}

// refreshTraits runs whenever the members may have changed, and as time passes.
func (n *Node) refreshTraits() { n.updatePeers(func(*peerTable) {}) }

func (h *peerInfo) setTraits(from *hello) {
	h.traitsAt, h.Format, h.Slot, h.Settings = time.Now(), from.Format, from.Slot, from.Settings
}

// noteTraits records a member's question.
func (n *Node) noteTraits(from *hello) {
	n.updatePeers(func(t *peerTable) { t.edit(from.ID).setTraits(from) })
}

// noteAnswer records the answer that came from a member's address.
func (n *Node) noteAnswer(name string, a *helloAnswer) {
	n.updatePeers(func(t *peerTable) {
		h, now := t.edit(a.ID), time.Now()
		if n.meter.applied.Load() >= h.catchUpIndex {
			h.catchUpIndex, h.catchUpSetAt, h.caughtUpOnce = a.Applied, now, !h.answeredAt.IsZero()
		}
		h.helloAnswer, h.answeredAt, h.traitsAt, h.behind = *a, now, now, n.commitLag(a.Applied)
		t.idByName[name] = a.ID
		if n.view.Load().isMember(a.ID) || a.hasMember(n.id) {
			t.mergeTraits(a.Traits)
			t.supersedes = union(t.supersedes, a.Supersedes)
		}
	})
}

// forget drops a member that was removed.
func (n *Node) forget(m state.Member) {
	n.updatePeers(func(t *peerTable) {
		delete(t.idByName, m.Name)
		delete(t.byID, m.ID)
	})
}
