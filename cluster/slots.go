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

// foundingSlot is the node's position in CLUSTER_PEERS. A node that joins has none.
func (c *Config) foundingSlot() uint8 {
	i := slices.IndexFunc(c.Peers, func(p Peer) bool { return p.Name == c.Node })
	if c.Join || i < 0 || i > MaxSlot {
		return NoSlot
	}
	return uint8(i)
}

// Slot returns this node's slot, or NoSlot.
func (n *Node) Slot() uint8 {
	switch {
	case n.cfg.Slot != nil:
		return *n.cfg.Slot
	case n.identity.Slot != nil:
		return *n.identity.Slot
	}
	return n.cfg.foundingSlot()
}

// LeaderSlot returns the slot of the other node that leads, or NoSlot. It takes no lock, and is
// current when the server's Follow or Depose is called.
func (n *Node) LeaderSlot() uint8 {
	if slots := n.traits.slots.Load(); slots != nil {
		if slot, ok := (*slots)[n.redirect.Load()]; ok {
			return slot
		}
	}
	return NoSlot
}

// publishSlots is called with mu held.
func (t *traits) publishSlots() {
	slots := map[uint64]uint8{}
	for id, said := range t.said {
		if said.slot != nil && *said.slot <= MaxSlot {
			slots[id] = *said.slot
		}
	}
	t.slots.Store(&slots)
}

// duplicateSlots describes slots that several members claim. The caller holds mu.
func (t *traits) duplicateSlots(v *view) (all []string) {
	var names [MaxSlot + 1][]string
	for _, m := range v.Members {
		if slot := t.said[m.ID].slot; slot != nil && *slot <= MaxSlot {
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
