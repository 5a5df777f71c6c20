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
