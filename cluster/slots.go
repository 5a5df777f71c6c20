package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// A slot is a node's position in the address list of a protocol 3 client.
const (
	MaxSlot = 4
	NoSlot  = 255
)

func (c *Config) peerIndex() int {
	return slices.IndexFunc(c.Peers, func(p Peer) bool { return p.Name == c.Node })
}

// initialSlot is the node's position in CLUSTER_PEERS. A node that joins chooses a slot later.
func (c *Config) initialSlot() uint8 {
	i := c.peerIndex()
	if c.Join || i < 0 || i > MaxSlot {
		return NoSlot
	}
	return uint8(i)
}

// Slot returns this node's slot, or NoSlot.
func (n *Node) Slot() uint8 { return n.slotIn(n.peers.Load()) }

func (n *Node) slotIn(t *peerTable) uint8 {
	if given := n.configuredSlot(); given != NoSlot || t.slot == nil {
		return given
	}
	return *t.slot
}

// configuredSlot is the slot that follows from the settings, or NoSlot.
func (n *Node) configuredSlot() uint8 {
	switch {
	case n.cfg.Slot != nil:
		return *n.cfg.Slot
	case n.identity.Slot != nil:
		return *n.identity.Slot
	}
	return n.cfg.initialSlot()
}

// maybeChooseSlot gives a member without a slot a vacant one, once it knows those of all others.
// If two choose the same, the one whose name sorts last chooses again.
func (n *Node) maybeChooseSlot(t *peerTable, v *view) {
	if n.configuredSlot() != NoSlot || !v.isMember(n.id) {
		return
	}
	own := n.slotIn(t)
	needed, sameInitialPeers := own == NoSlot, false
	var taken [NoSlot + 1]bool
	for _, m := range v.Members {
		if m.ID == 0 || m.ID == n.id {
			continue
		}
		h := t.of(m.ID)
		if h.Slot == nil {
			return
		}
		taken[h.slot()] = true
		needed = needed || h.slot() == own && !h.answeredAt.IsZero() && (!h.SlotChosen || m.Name < n.cfg.Node)
		sameInitialPeers = sameInitialPeers || !h.SlotChosen && h.Peers == n.cfg.peersText()
	}
	// Several slots may be vacant. A replacement usually has the CLUSTER_PEERS of the node that it replaces.
	slot := n.cfg.peerIndex()
	if slot < 0 || slot > MaxSlot || taken[slot] || slot >= len(v.Members) && !sameInitialPeers {
		slot = slices.Index(taken[:MaxSlot+1], false)
	}
	if needed && slot >= 0 {
		t.slot = new(uint8(slot))
		n.log.Info("took a vacant protocol 3 slot; V3_SLOT overrides it", "slot", slot)
	}
}

// LeaderSlot returns the slot of the other node that leads, or NoSlot. It takes no lock, and is
// current when the server's Follow or Depose is called.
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
			all = append(all, fmt.Sprintf("%s have slot %d", strings.Join(claimed, " and "), slot))
		}
	}
	return all
}
