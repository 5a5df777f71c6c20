package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// A slot is a node's index in the address list of a protocol 3 client. That older protocol redirects clients
// to the leader by slot, so each member needs its own.
const (
	MaxSlot = 4
	NoSlot  = 255
)

func (c *Config) peerIndex() int {
	return slices.IndexFunc(c.Peers, func(p Peer) bool { return p.Name == c.Node })
}

// initialSlot returns an initial member's index in CLUSTER_PEERS, or NoSlot. A node that joins chooses a slot later.
func (c *Config) initialSlot() uint8 {
	i := c.peerIndex()
	if c.Join || i < 0 || i > MaxSlot {
		return NoSlot
	}
	return uint8(i)
}

// Slot returns this node's slot, or NoSlot.
func (n *Node) Slot() uint8 { return n.slotIn(n.peers.Load()) }

// slotIn returns the configured slot, or else the one chosen in t.
func (n *Node) slotIn(t *peerTable) uint8 {
	if given := n.configuredSlot(); given != NoSlot || t.slot == nil {
		return given
	}
	return *t.slot
}

// configuredSlot returns the slot that the settings or the stored identity determine, or NoSlot.
func (n *Node) configuredSlot() uint8 {
	switch {
	case n.cfg.Slot != nil:
		return *n.cfg.Slot
	case n.identity.Slot != nil:
		return *n.identity.Slot
	}
	return n.cfg.initialSlot()
}

// maybeChooseSlot gives this node a vacant slot if it has no configured one, once it knows the slots of all
// other members. If two nodes choose the same slot, the one whose name sorts last chooses again.
func (n *Node) maybeChooseSlot(t *peerTable, v *view) {
	if n.configuredSlot() != NoSlot || !v.isMember(n.id) {
		return
	}
	own := n.slotIn(t)
	needed := own == NoSlot   // this node has no slot, or must yield it
	sameInitialPeers := false // a member with a configured slot has this node's CLUSTER_PEERS
	var taken [NoSlot + 1]bool
	for _, m := range v.Members {
		if m.ID == 0 || m.ID == n.id { // ID 0: has not joined yet
			continue
		}
		h := t.of(m.ID)
		if h.Slot == nil { // this member may have any slot
			return
		}
		taken[h.slot()] = true
		claimsOwnSlot := h.slot() == own && !h.answeredAt.IsZero()
		hasPriority := !h.SlotChosen || m.Name < n.cfg.Node // its slot is configured, or its name sorts first
		if claimsOwnSlot && hasPriority {
			needed = true
		}
		sameInitialPeers = sameInitialPeers || !h.SlotChosen && h.Peers == n.cfg.peersText()
	}
	// Prefer this node's index in CLUSTER_PEERS, because a replacement usually has the same list as the node that
	// it replaces. An index at or above the number of members is used only if another member has a configured slot
	// and the same CLUSTER_PEERS. If the index is taken or unusable, take the lowest vacant slot.
	slot := n.cfg.peerIndex()
	isVacant := 0 <= slot && slot <= MaxSlot && !taken[slot]
	fitsCluster := slot < len(v.Members) || sameInitialPeers
	if !isVacant || !fitsCluster {
		slot = slices.Index(taken[:MaxSlot+1], false)
	}
	if needed && slot >= 0 {
		t.slot = new(uint8(slot))
		n.log.Info("took a vacant protocol 3 slot; V3_SLOT overrides it", "slot", slot)
	}
}

// LeaderSlot returns the leader's slot, or NoSlot if no other node leads. It takes no lock, and is up to date
// by the time the server is told of a leader change (Follow or Depose).
func (n *Node) LeaderSlot() uint8 {
	return n.peers.Load().of(n.redirect.Load()).slot()
}

func (h *hello) slot() uint8 {
	if h.Slot == nil || *h.Slot > MaxSlot {
		return NoSlot
	}
	return *h.Slot
}

// duplicateSlots describes slots that several members claim.
func (t *peerTable) duplicateSlots(v *view) (all []string) {
	var names [MaxSlot + 1][]string
	for _, m := range v.Members {
		if slot := t.of(m.ID).Slot; slot != nil && *slot <= MaxSlot {
			names[*slot] = append(names[*slot], m.Name)
		}
	}
	for slot, claimed := range names {
		if len(claimed) > 1 {
			all = append(all, fmt.Sprintf("%s have protocol 3 slot %d", strings.Join(claimed, " and "), slot))
		}
	}
	return all
}
