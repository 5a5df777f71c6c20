package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"ticketing.example/loop"
)

const (
	// blockedCheckInterval is how often the server looks for keys that clients cannot get.
	blockedCheckInterval = time.Minute

	// Each key in a metric costs Prometheus a series. So only those are there that one client
	// has held for blockedMinHold, and of these the longest held ones.
	blockedMinHold = 5 * time.Minute
	maxBlockedKeys = 10
)

// blockedKey is a key that one client holds and others want.
type blockedKey struct {
	key  string
	held time.Duration
}

// watchBlocked measures, until ctx is done, for how long the same client has held a key that
// others want.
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

// findBlocked reads the list of keys only if a client waits for one, or did not get one
// since the last time.
func (s *Server) findBlocked(ctx context.Context, now time.Time) (all []blockedKey) {
	snap := s.snapshot(ctx, 0)
	total := sumLoops(&snap)
	gaveUp := total.shard.TimedOut + total.shard.Left
	anyGaveUp := gaveUp != s.lastGaveUp
	s.lastGaveUp = gaveUp
	if !anyGaveUp && findGauge(&snap, "waiters").Used == 0 {
		return nil
	}
	lately := now.Add(-blockedCheckInterval - time.Second) // GaveUp is to the second
	err := s.eachKey(ctx, func(*loop.Lock) bool { return true }, func(one *loop.Lock, _ bool) {
		if one.Reserved || one.Kept && one.Waiters == 0 { // another key is the cause, or nothing is wrong
			return
		}
		held := now.Sub(one.Granted)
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
