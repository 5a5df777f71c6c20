package core

import "ticketing.example/cluster/state"

// Resume proposes to end the pause. After a disaster recovery, the cluster grants nothing for a while,
// because clients may still hold locks that it has forgotten (state.PauseKey).
func (c *Core) Resume() error {
	if err := c.checkAdmin(); err != nil {
		return err
	}
	return c.raft.Propose(state.EncodeResume(nil, c.stamp()))
}

// tickPause has the leader propose the removal of an expired pause.
func (c *Core) tickPause() {
	if until, ok := c.machine.Pause(); ok && c.mayPropose() && c.clock.reading >= until {
		_ = c.Resume() // the next tick retries
	}
}
