package core

import (
	"math"
	"time"

	"ticketing.example/cluster/state"
)

// clock is the cluster's clock, which the ends of leases are times of. The
// leader's runs with time, and each entry carries what it read. On every other
// node it is that of the last entry applied, and runs from there. An entry is
// applied after it was proposed; so no new leader's clock is ahead of the one
// before, and no lease ends early.
type clock struct {
	reading       time.Duration // of the cluster's clock at now
	now           time.Duration // of this process's clock, at the last pass
	pausedUntil   time.Duration // of this process's clock: the reading is paused until then (early.go)
	lastEntryTick uint64        // the tick at which this node proposed its last entry
}

// forever is a time that no clock reaches.
const forever = time.Duration(math.MaxInt64)

// advance lets the clock run until now. It stands still while an entry takes longer
// than state.AgreeWithin to be agreed on and confirmed.
func (c *Core) advance(now time.Duration) {
	k := &c.clock
	passed := now - k.now
	k.reading += max(0, now-max(k.now, k.pausedUntil))
	k.now = now
	if c.role == Leading && passed > leadershipValidFor && (c.verifySeq == 0 || now-c.verifyStart > leadershipValidFor) {
		c.verifyLeadership()
	}
	if b := c.turns.firstEntry(); b != nil {
		k.reading = min(k.reading, b.clock+state.AgreeWithin)
	}
	k.reading = min(k.reading, c.turns.clockLimit)
}

// Clock returns what the cluster's clock read at the last pass, less the time for which it is yet to be paused.
func (c *Core) Clock() time.Duration {
	return c.clock.reading - max(0, c.clock.pausedUntil-c.clock.now)
}

// clockEntryDue reports whether the others must be told the time: keys are held, and
// no entry has said it for a while.
func (c *Core) clockEntryDue() bool {
	return c.mayPropose() && c.machine.Len() > 0 && c.ticks-c.clock.lastEntryTick >= clockEntryTicks
}
