package shard

// A quota limits the holds and waiters of all keys with one prefix, here "q/". Each hold or waiter uses one of its
// permits. pausequotas_test.go tests quotas in the pause after a crash.

import (
	"testing"
	"time"

	"ticketing.example/internal/config/quota"
)

// setQuota replaces the shard's quotas by a new one for the prefix "q/", and returns that.
func setQuota(s *Shard, l quota.Limits) *quota.Quota {
	var none *quota.Table
	table := none.With(map[string]quota.Limits{"q/": l})
	s.SetQuotas(table)
	return table.All()[0]
}

// An attempt that its quota admits, but a server-wide limit refuses, gives the quota's permit back.
func TestRefusalByTheServerLeavesNothingInAQuota(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 1, waiters: 1})
	q := setQuota(s, quota.Limits{Holds: 5, Waiters: 5})
	wantAcquire(t, s, start, attempt("q/1"), Granted)
	wantAcquire(t, s, start, attempt("q/1"), Parked)
	wantAcquire(t, s, start, attempt("q/2"), BusyKeys)
	wantAcquire(t, s, start, attempt("q/1"), BusyWaiters)
	wantEqual(t, "the number of holds in the quota", q.Holds.Used(), 1)
	wantEqual(t, "the number of waiters in the quota", q.Waiters.Used(), 1)
}

// Each reader needs a permit, so a quota of one hold grants queued readers one after the other.
func TestQueuedReadersWaitForRoomInTheirQuota(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 100, waiters: 100})
	setQuota(s, quota.Limits{Holds: 1, Waiters: 5})
	writer := wantAcquire(t, s, start, attempt("q/k"), Granted)
	wantAcquire(t, s, start, readLock("q/k"), Parked)
	wantAcquire(t, s, start, readLock("q/k"), Parked)

	wantRelease(t, s, start, "q/k", writer, Released)
	wantEqual(t, "Waiters() after the writer's release", s.Waiters(), 1)
	wantEqual(t, "the number of events after the writer's release", len(s.Events()), 1)
	firstReader := s.Events()[0].Token
	s.ClearEvents()

	wantRelease(t, s, start, "q/k", firstReader, Released)
	wantEvents(t, s, "after the first reader's release", event{outcome: Granted, key: "q/k"})
}

// A reader that only its quota holds back is granted within milliseconds after the quota has room, wherever that
// comes from. Then the shard stops polling the quota.
func TestReadersAreGrantedWhenAPermitReturnsToTheirQuota(t *testing.T) {
	now := start.Add(time.Millisecond)
	for name, makeRoom := range map[string]func(t *testing.T, s *Shard, q *quota.Quota, otherToken uint64){
		"release in this shard": func(t *testing.T, s *Shard, _ *quota.Quota, otherToken uint64) {
			wantRelease(t, s, now, "q/other", otherToken, Released)
			wantAcquire(t, s, now, attempt("q/newcomer"), BusyQuota) // the reader gets the permit first
		},
		"release in another shard": func(_ *testing.T, _ *Shard, q *quota.Quota, _ uint64) {
			q.Holds.Add(-1)
		},
		"reload with a larger quota": func(_ *testing.T, s *Shard, _ *quota.Quota, _ uint64) {
			setQuota(s, quota.Limits{Holds: 3, Waiters: 5})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShard(limits{queue: 10, keys: 100, waiters: 100})
			q := setQuota(s, quota.Limits{Holds: 2, Waiters: 5})
			writer := wantAcquire(t, s, start, attempt("q/k"), Granted)
			other := wantAcquire(t, s, start, attempt("q/other"), Granted)
			wantAcquire(t, s, start, readLock("q/k"), Parked)
			wantAcquire(t, s, start, readLock("q/k"), Parked)
			wantRelease(t, s, start, "q/k", writer, Released) // makes room for only one reader
			s.Advance(now)

			makeRoom(t, s, q, other)
			if next := s.Next(); next < start.Add(10*time.Millisecond) { // like a loop, wake the shard only if it asks
				s.Advance(max(next, now))
			}
			checkState(t, s)
			wantEqual(t, "the number of waiting readers", s.Waiters(), 0)
			wantAtLeast(t, "the time until Next()", s.Next().Sub(start), time.Second)
		})
	}
}

// After a reload, both old and new holds count in the new quota, although the shard caches the last quota that it
// found. That cache works only for keys of 8 bytes or more, so these keys are that long.
func TestAfterAReloadKeysCountInTheNewQuota(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 100, waiters: 100})
	setQuota(s, quota.Limits{Holds: 5, Waiters: 5})
	wantAcquire(t, s, start, attempt("q/order/1"), Granted)
	q := setQuota(s, quota.Limits{Holds: 2, Waiters: 5})
	wantAcquire(t, s, start, attempt("q/order/2"), Granted)
	wantAcquire(t, s, start, attempt("q/order/3"), BusyQuota)
	wantEqual(t, "the number of holds in the new quota", q.Holds.Used(), 2)
}
