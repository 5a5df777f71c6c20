package core

// A slow disk delays no grant while a quorum of others is fast (durable.go). But its node keeps the unsynced writes
// in memory, and the followers of a leader apply only what the leader has synced. So there are two limits.
//
// A leader *lags* if its disk has been behind the others for maxLagTicks, or is behind and has half of maxBacklog to
// write. It then tries once to transfer leadership.
//
// A node is *suspended* if it still leads after that, if its backlog is full, or if its disk has completed no write
// for hungTicks. It sends nothing, pauses its timeouts, and hears only heartbeats, from which it learns where to send
// clients. So its backlog stops growing, and the others elect a leader if they can do so without it. If they cannot,
// nothing has changed when the disk is back: the leader is the same, and its waiters have their places.

// lagPhase is how far a lagging leader has got in giving up leadership. It returns to keepingUp when the lag ends.
type lagPhase uint8

const (
	keepingUp   lagPhase = iota
	handingOver          // for one tick, and then for as long as a transfer is in progress
	yielding             // suspended, because no transfer was possible, or it has failed
)

// diskWatch measures how far this node's disk is behind.
type diskWatch struct {
	stalledTicks int    // ticks for which the oldest write has been the oldest
	lacks        uint64 // the last index that any other voter had synced lagTicks ago; 0 unless this node leads
	lagTicks     int
	phase        lagPhase
}

func (c *Core) tickDisk() {
	d := &c.disk
	if !c.backlog.Empty() {
		d.stalledTicks++
	}
	if c.isOutrun() {
		d.lagTicks++
	} else {
		d.lacks, d.lagTicks = c.longestSyncedLog(), 0
	}
	switch {
	case !c.lags():
		d.phase = keepingUp
	case d.phase == keepingUp:
		d.phase = handingOver
	case !c.Transferring():
		d.phase = yielding
	}
}

// longestSyncedLog returns the last index on another voter's disk, or 0 if this node's own disk has nothing to write.
func (c *Core) longestSyncedLog() (index uint64) {
	if c.backlog.Empty() {
		return 0
	}
	for p := range c.Others() {
		if !p.Learner {
			index = max(index, p.Match)
		}
	}
	return index
}

// isOutrun reports whether this leader's disk lacks an entry that another voter has, or the commit of a change.
func (c *Core) isOutrun() bool {
	return c.isLeader && (c.disk.lacks > c.backlog.Durable().Index || c.applyWaits())
}

func (c *Core) lags() bool {
	return c.isOutrun() && (c.disk.lagTicks >= maxLagTicks || c.backlog.Bytes() >= maxBacklog/2)
}

func (c *Core) isSuspended() bool {
	if c.disk.phase == yielding && c.lags() {
		return true
	}
	return c.disk.stalledTicks > hungTicks || c.backlog.Bytes() >= maxBacklog
}

// NeedsSuccessor reports whether this leader's disk lags, and the others can elect a leader without it. The caller
// asks after each Tick, and then calls Transfer.
func (c *Core) NeedsSuccessor() bool {
	// A transfer waits until all turns are confirmed, so it cannot start while an entry waits for the disk.
	if c.disk.phase != handingOver || c.Transferring() || c.applyWaits() {
		return false
	}
	ahead := 0
	for p := range c.Others() {
		if !p.Learner && p.Active && p.Match >= c.disk.lacks {
			ahead++
		}
	}
	return ahead > len(c.conf.GetVoters())/2
}
