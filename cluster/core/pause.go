package core

import (
	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
)

// Resume proposes to end the pause that follows a recovery.
func (c *Core) Resume() error {
	if !c.isLeader {
		return replica.ErrNotLeader
	}
	return c.raft.Propose(state.EncodeResume(nil, c.clock.reading))
}

// tickPause removes an expired pause from the state.
func (c *Core) tickPause() {
	if until, ok := c.machine.Pause(); ok && c.mayPropose() && c.clock.reading >= until {
		_ = c.Resume() // the next tick tries again
	}
}
