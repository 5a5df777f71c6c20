package core

import "slices"

// SetUnfit names the nodes that must not serve clients, because their settings are weaker than the
// majority's. Such a node still votes and may win an election, because it may have the only complete log; it
// then transfers leadership.
func (c *Core) SetUnfit(ids []uint64) { c.unfit = ids }

func (c *Core) isUnfit(id uint64) bool { return slices.Contains(c.unfit, id) }

// tickUnfit makes an unfit leader transfer leadership. If it is serving and has no successor, it stops serving.
// It waits while a transfer is in progress, and during the margin that follows an early election (early.go).
func (c *Core) tickUnfit() {
	switch {
	case !c.isLeader || !c.isUnfit(c.id) || c.Transferring() || c.inMargin():
	case c.role == Leading:
		if c.Transfer(0) != nil {
			c.depose()
		}
	case c.raft.BasicStatus().LeadTransferee == 0: // the Raft leader, but not serving
		if to := c.successor(0); to != 0 {
			c.raft.TransferLeader(to)
		}
	}
}
