package shard

import (
	"sync/atomic"

	"ticketing.example/lease"
)

// A single node tells its next start whether it must pause after a crash (pause.go). For that, each shard has a flag
// that outlives the process. It is true only while no client can hold one of the shard's keys: the shard has no entry,
// and no pause hides unknown holders. add clears it before a grant can leave.

// SetIdleFlag gives the shard its flag, which must be false. nil means none.
func (s *Shard) SetIdleFlag(flag *atomic.Bool) { s.idle = flag }

// MaybeMarkIdle sets the flag if the shard is idle. The shard calls it when its last entry goes. Its owner must call
// it too after the start and after a pause, because an empty shard has no timer.
func (s *Shard) MaybeMarkIdle(now lease.Instant) {
	if s.idle != nil && s.index.count == 0 && now >= s.pausedUntil {
		s.idle.Store(true)
	}
}

func (s *Shard) markBusy() {
	if s.idle != nil {
		s.idle.Store(false)
	}
}
