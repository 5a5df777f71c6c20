package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"ticketing.example/loop"
)

const (
	blockedCheckInterval = time.Minute

	// Each key in a metric costs Prometheus a series, so only long holds are reported, and only the longest.
	blockedMinHold = 5 * time.Minute
	maxBlockedKeys = 10
)

// blockedKey is a key that one client has held for a long time while others want it. The metric
// ticketing_blocked_seconds reports these keys.
type blockedKey struct {
	key  string
	held time.Duration
}

// watchBlocked refreshes Server.blocked until ctx is done.
func (s *Server) watchBlocked(ctx context.Context) {
	next := time.NewTicker(blockedCheckInterval)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
			blocked := s.findBlocked(ctx, time.Now())
			s.blocked.Store(&blocked)
		}
	}
}

// findBlocked returns the blocked keys, longest hold first. It scans the keys only if a client is waiting, or
// has given up (timed out or disconnected) since the last check.
func (s *Server) findBlocked(ctx context.Context, now time.Time) (all []blockedKey) {
	snap := s.snapshot(ctx, 0)
	total := sumLoops(&snap)
	gaveUp := total.shard.TimedOut + total.shard.Left
	anyGaveUp := gaveUp != s.lastGaveUp
	s.lastGaveUp = gaveUp
	if !anyGaveUp && findGauge(&snap, "waiters").Used == 0 {
		return nil
	}
	lately := now.Add(-blockedCheckInterval - time.Second) // GaveUp has a resolution of one second
	err := s.eachKey(ctx, func(*loop.Lock) bool { return true }, func(one *loop.Lock, _ bool) {
		// A reserved key belongs to a key set that is blocked by another key. A kept key stays locked on purpose
		// after its holder's work is done.
		if one.Reserved || one.Kept && one.Waiters == 0 {
			return
		}
		held := now.Sub(one.Granted)
		// Skip unknown holders, short holds, and keys that nobody waits for or has lately given up on.
		if one.Granted.IsZero() || held < blockedMinHold || one.Waiters == 0 && !one.GaveUp.After(lately) {
			return
		}
		// A listing is not atomic, and a duplicate series would fail the whole scrape.
		if slices.ContainsFunc(all, func(b blockedKey) bool { return b.key == string(one.Key) }) {
			return
		}
		all = append(all, blockedKey{string(one.Key), held})
		slices.SortFunc(all, func(a, b blockedKey) int { return cmp.Compare(b.held, a.held) })
		all = all[:min(len(all), maxBlockedKeys)]
	})
	if err != nil { // a follower has no locks
		return nil
	}
	return all
}
