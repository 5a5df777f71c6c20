package shard

// In a cluster a shard records its decisions in a journal, and Confirm tells it which grants are committed.

import (
	"testing"
	"time"
)

// newJournaled returns a cluster's only shard.
func newJournaled(l limits) *Shard {
	cfg := l.config()
	cfg.Journal = true
	return New(cfg, start)
}

// Encoded records for the key "k": the kind, the token, for a grant the lease in seconds, and the key with its length.
const (
	expiryOfToken1 = "x" + "\x00\x00\x00\x00\x00\x00\x00\x01" + "\x01k"
	grantToToken2  = "g" + "\x00\x00\x00\x00\x00\x00\x00\x02" + "\x14" + "\x01k"
)

// firstGrant is the number by which Confirm commits a shard's first grant.
const firstGrant = 1

// wantRecords takes the shard's records and checks them.
func wantRecords(t *testing.T, s *Shard, want string) {
	t.Helper()
	if got := string(s.TakeRecords(nil)); got != want {
		t.Fatalf("records are %q, want %q", got, want)
	}
}

// Until its grant is committed, a hold does not expire and operators do not see it. Then it gets its whole lease.
func TestLeaseStartsAtConfirm(t *testing.T) {
	s := newJournaled(limits{queue: 10, keys: 10, waiters: 10})
	wantAcquire(t, s, start, attempt("k"), Granted)
	committed := start.Add(10 * attemptLease)
	waiter := attempt("k")
	waiter.Wait = 255 * time.Second // outlasts the lease
	wantAcquire(t, s, committed, waiter, Parked)
	s.Advance(committed)
	wantEvents(t, s, "before the commit")
	_, visible := s.Look(committed, waiter.Key, waiter.Hash, 0, nil)
	wantEqual(t, "whether Look shows the uncommitted grant", visible, false)

	s.Confirm(committed, firstGrant)
	expiry := committed.Add(attemptLease)
	s.Advance(expiry - 1)
	wantEvents(t, s, "1 ns before the expiry")
	s.TakeRecords(nil)
	s.Advance(expiry.Add(tick))
	wantEvents(t, s, "after the expiry", event{outcome: Granted, key: "k"})
	wantRecords(t, s, expiryOfToken1+grantToToken2)
}

// The sweep leaves an uncommitted grant alone, however old. After the commit it expires, and that is recorded.
func TestSweepSparesAnUncommittedGrant(t *testing.T) {
	s := newJournaled(limits{queue: 10, keys: 10, waiters: 10})
	wantAcquire(t, s, start, attempt("k"), Granted)
	committed := start.Add(time.Hour)
	for now := start; now < committed; now = now.Add(time.Second) {
		s.Advance(now)
	}
	wantEqual(t, "Keys() after an hour without a commit", s.Keys(), 1)

	s.TakeRecords(nil)
	s.Confirm(committed, firstGrant)
	for now := committed; s.Keys() != 0; now = s.Next() {
		s.Advance(now)
	}
	wantRecords(t, s, expiryOfToken1)
}

// In a cluster a lease expires on time even if nobody waits for its key; a single node leaves that to the sweep.
func TestClusterExpiresKeysWithoutWaitersOnTime(t *testing.T) {
	s := newJournaled(limits{queue: 1, keys: 100, waiters: 1})
	const hash = 0
	grant := func(key string, leaseSeconds uint8) uint64 {
		_, token := s.Acquire(start, &Attempt{Key: []byte(key), Hash: hash, LeaseSeconds: leaseSeconds})
		s.Confirm(start, s.Grants())
		return token
	}
	grant("short", 2)
	// Each release leaves a stale item in the expiry heap. These must neither pile up nor expire the next holder.
	for range 10 * compactionSlack {
		token := grant("long", 1)
		s.releaseKey(start, []byte("long"), hash, token)
	}
	grant("long", 3)
	wantAtMost(t, "the size of the expiry heap for 2 leases", len(s.expiries.heap), 2*compactionSlack)

	for _, step := range []struct {
		after    time.Duration
		wantKeys int
	}{
		{after: time.Second, wantKeys: 2}, // only stale items are due
		{after: 2 * time.Second, wantKeys: 1},
		{after: 3 * time.Second, wantKeys: 0},
	} {
		due := start.Add(step.after)
		if next := s.Next(); next < due || next >= due.Add(tick) {
			t.Errorf("Next() is %v, want %v or less than a tick later", next.Sub(start), step.after)
		}
		for s.Next() < due.Add(tick) {
			s.Advance(due)
		}
		wantEqual(t, "the number of active keys after "+step.after.String(), s.budgets.Keys.Used(), step.wantKeys)
	}
}

// A new leader loads every hold, even after the admission of keys has closed. The holds count against the limit.
func TestLoadIsNotRefused(t *testing.T) {
	const closesAt = 9 // 90 % of the limit
	s := newJournaled(limits{queue: 10, keys: 10, waiters: 10})
	admission := s.budgets.Keys
	keys := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"}
	for loaded, key := range keys {
		if got, want := admission.Open(start), loaded < closesAt; got != want {
			t.Fatalf("with %d keys loaded, Open() is %v, want %v", loaded, got, want)
		}
		token := uint64(loaded + 1)
		s.restoreKey(start, []byte(key), hashOf(key), token, attemptLease, noneElapsed)
	}
	wantAcquire(t, s, start, attempt("new"), BusyKeys)

	const tokenOfA = 1
	wantRelease(t, s, start, "a", tokenOfA, Released)
	wantEqual(t, "Keys() after a release", s.Keys(), len(keys)-1)
	wantEqual(t, "Budgets.Keys.Used() after a release", admission.Used(), len(keys)-1)
	wantAtLeast(t, "the size of the records after a release", len(s.TakeRecords(nil)), 1)
}

func TestJournalAllocatesNothing(t *testing.T) {
	s := newJournaled(limits{queue: 10, keys: 1000, waiters: 10})
	now, a := start, attempt("k")
	var records []byte
	allocs := testing.AllocsPerRun(5000, func() {
		now = now.Add(time.Microsecond)
		_, token := s.Acquire(now, a)
		s.Confirm(now, s.Grants())
		s.releaseKey(now, a.Key, a.Hash, token)
		records = s.TakeRecords(records)
	})
	wantEqual(t, "the number of allocations per acquire, commit and release", allocs, 0)
}

// The journal reuses a buffer only up to a size, so that a burst of records does not pin its memory.
func TestMemoryOfRecords(t *testing.T) {
	s := newJournaled(limits{queue: 10, keys: 10, waiters: 10})
	for offered, want := range map[int]int{maxRetainedRecordBytes: maxRetainedRecordBytes, maxRetainedRecordBytes + 1: 0} {
		s.TakeRecords(make([]byte, 0, offered))
		if got := cap(s.Records()); got != want {
			t.Errorf("given a buffer of %d bytes, the journal keeps %d, want %d", offered, got, want)
		}
	}
}
