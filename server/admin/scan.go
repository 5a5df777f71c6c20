package admin

import (
	"context"
	"time"

	"ticketing.example/loop"
)

// A scan of all keys is too expensive for each scrape, and a timer per hold too expensive for each grant. So one scan
// per minute finds the blocked keys (blocked.go) and the holders of each key group (groups.go).

const scanInterval = time.Minute

// WatchKeys scans the keys periodically until ctx is done. Serve does so itself.
func (s *Server) WatchKeys(ctx context.Context) {
	next := time.NewTicker(scanInterval)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
			s.scanKeys(ctx, time.Now())
		}
	}
}

// scanKeys refreshes Server.blocked, census and groupSamples, and logs the holds that have become overdue.
func (s *Server) scanKeys(ctx context.Context, now time.Time) {
	snap := s.snapshot(ctx, 0)
	s.groupSamples.add(s.sampleGroups(&snap, now))
	contended := s.checkContention(&snap)
	var counts *census
	if s.groups != nil && s.knowsAllHolders(&snap) {
		counts = s.newCensus(snap.Epoch, now)
	}
	var blocked []blockedKey
	if contended || counts != nil {
		var err error
		blocked, err = s.visitKeys(ctx, now, counts)
		if err != nil { // a follower has no locks
			blocked, counts = nil, nil
		}
	}
	s.blocked.Store(&blocked)
	s.census.Store(counts)
}

// checkContention reports whether a client is waiting, or has given up since the last call. Otherwise no key is blocked.
func (s *Server) checkContention(snap *loop.Snapshot) bool {
	total := sumLoops(snap)
	gaveUp := total.shard.TimedOut + total.shard.Left
	anyGaveUp := gaveUp != s.lastGaveUp
	s.lastGaveUp = gaveUp
	return anyGaveUp || findGauge(snap, "waiters").Used != 0
}

// knowsAllHolders reports whether this is a leader or single node that serves, and does not pause after a crash.
func (s *Server) knowsAllHolders(snap *loop.Snapshot) bool {
	leads := s.cluster == nil || snap.Epoch != 0
	return leads && snap.Ready && snap.PausedUntil.IsZero()
}

// visitKeys returns the blocked keys, longest hold first. Unless counts is nil, it also counts each hold there, and logs
// the overdue ones.
func (s *Server) visitKeys(ctx context.Context, now time.Time, counts *census) (blocked []blockedKey, err error) {
	overdue := s.newOverdueLog(now)
	defer overdue.close()
	countHold := func(hold *loop.Lock) {
		if counts != nil && isCountedInGroup(hold) {
			counts.add(hold)
			overdue.add(hold)
		}
	}
	matchAll := func(*loop.Lock) bool { return true }
	err = s.eachKey(ctx, countHold, matchAll, func(hold *loop.Lock, _ bool) {
		if isBlocked(hold, s.groupOf(hold), now) {
			blocked = addBlocked(blocked, hold.Key, now.Sub(hold.Granted))
		}
	})
	return blocked, err
}
