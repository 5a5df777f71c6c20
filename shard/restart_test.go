package shard

// This file tests how holds survive a planned restart or a failover.

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/lease"
)

// Locks reports the unexpired holds of one shard, and Load installs them in the next. There each has its token, and
// its whole lease again.
func TestHoldsSurviveARestart(t *testing.T) {
	const (
		keys          = 2000
		longestLease  = 250 // seconds
		uptimeSeconds = 10
		uptime        = uptimeSeconds * time.Second
	)
	roomy := limits{queue: keys, keys: 2 * keys, waiters: keys}
	old := newShard(roomy)
	tokens := map[string]uint64{}
	for i := range keys {
		a := attempt(fmt.Sprintf("key-%0*d", 1+i%120, i)) // of up to 124 bytes
		a.LeaseSeconds = uint8(1 + i%longestLease)
		tokens[string(a.Key)] = wantAcquire(t, old, start, a, Granted)
	}

	shutdown := start.Add(uptime)
	var saved []replica.Held
	old.saveLeases(shutdown, func(key []byte, token uint64, seconds uint32) {
		saved = append(saved, replica.Held{Key: string(key), Token: token, Lease: lease.Seconds(seconds)})
	})
	const expired = keys / longestLease * uptimeSeconds
	wantEqual(t, "the number of saved holds", len(saved), keys-expired)

	next := newShard(roomy)
	restart := shutdown.Add(time.Hour)
	for _, h := range saved {
		wantEqual(t, "the saved token of "+h.Key, h.Token, tokens[h.Key])
		wantAtLeast(t, "the saved lease of "+h.Key, h.Lease, uptime+1)
		next.restoreKey(restart, []byte(h.Key), hashOf(h.Key), h.Token, h.Lease, noneElapsed)
	}

	// Of the holds with each length of lease, half are released 1 ns before they expire, and half too late.
	const holdsPerLength = keys / longestLease
	slices.SortFunc(saved, func(a, b replica.Held) int { return cmp.Compare(a.Lease, b.Lease) })
	for i, h := range saved {
		expiry := restart.Add(h.Lease)
		if i%holdsPerLength < holdsPerLength/2 {
			wantRelease(t, next, expiry-1, h.Key, h.Token, Released)
		} else {
			wantRelease(t, next, expiry, h.Key, h.Token, NotHeld)
		}
	}
}

// useAndFreeAnEntry acquires and releases a key with a nonzero owner and connection. The shard's next key reuses the
// entry, and must not inherit them.
func useAndFreeAnEntry(t *testing.T, s *Shard, key string) {
	t.Helper()
	a := attempt(key)
	a.Owner, a.Connection = 5, 6
	token := wantAcquire(t, s, start, a, Granted)
	wantRelease(t, s, start, key, token, Released)
}

// A loaded hold keeps the instants of its grant and its expiry, and has no owner or connection. That includes leases
// that only an extension can make: above 250 s, or not in whole seconds.
func TestLoadKeepsTheGrantTimeAndTheExpiry(t *testing.T) {
	for _, c := range []struct{ lease, elapsed time.Duration }{
		{lease: 20 * time.Second, elapsed: 5 * time.Second},
		{lease: 19500 * time.Millisecond, elapsed: 0},
		{lease: 250 * time.Second, elapsed: time.Millisecond},
		{lease: 255 * time.Second, elapsed: time.Second},
		{lease: time.Hour, elapsed: 300 * time.Second},
	} {
		t.Run(fmt.Sprintf("%v of %v", c.elapsed, c.lease), func(t *testing.T) {
			s := newShard(limits{queue: 10, keys: 10, waiters: 10})
			useAndFreeAnEntry(t, s, "k")
			s.restoreKey(start, []byte("k"), hashOf("k"), oldToken, c.lease, c.elapsed)
			h, _ := s.Look(start, []byte("k"), hashOf("k"), 0, nil)
			wantEqual(t, "the time since Hold.Granted", start.Sub(h.Granted), c.elapsed)
			wantEqual(t, "the time from Hold.Granted to Hold.Deadline", h.Deadline.Sub(h.Granted), c.lease)
			wantEqual(t, "Hold.Owner", h.Owner, 0)
			wantEqual(t, "Hold.Connection", h.Connection, 0)
		})
	}
}

// Presize replaces the tables of an empty shard. It must not do that to a shard with holds.
func TestPresizeKeepsHeldKeys(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 10, waiters: 10})
	token := wantAcquire(t, s, start, attempt("k"), Granted)
	s.Presize(10_000)
	wantRelease(t, s, start, "k", token, Released)
}
