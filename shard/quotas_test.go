package shard

import (
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/quota"
)

// withQuota gives the prefix q/ a quota.
func withQuota(s *Shard, limits quota.Limits) *quota.Quota {
	table := (*quota.Table)(nil).With(map[string]quota.Limits{"q/": limits})
	s.SetQuotas(table)
	return table.All()[0]
}

func TestRefusalByTheServerLeavesNothingInAQuota(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 1, waiters: 1})
	q := withQuota(s, quota.Limits{Holds: 5, Waiters: 5})
	wantAcquire(t, s, start, attempt("q/1"), Granted)
	wantAcquire(t, s, start, attempt("q/1"), Parked)
	wantAcquire(t, s, start, attempt("q/2"), BusyKeys)
	wantAcquire(t, s, start, attempt("q/1"), BusyWaiters)
	if q.Holds.Used() != 1 || q.Waiters.Used() != 1 {
		t.Errorf("%d holds and %d waiters", q.Holds.Used(), q.Waiters.Used())
	}
}

func TestQueuedReadersWaitForRoomInTheirQuota(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 100, waiters: 100})
	withQuota(s, quota.Limits{Holds: 1, Waiters: 5})
	writer, reader := wantAcquire(t, s, start, attempt("q/k"), Granted), attempt("q/k")
	reader.Limit = codec.LimitShared
	wantAcquire(t, s, start, reader, Parked)
	wantAcquire(t, s, start, reader, Parked)
	wantRelease(t, s, start, "q/k", writer, Released)
	if len(s.Events()) != 1 || s.Waiters() != 1 {
		t.Fatalf("with room for one reader: %s", outcomes(s))
	}
	wantRelease(t, s, start, "q/k", s.Events()[0].Token, Released)
	if e := s.Events(); len(e) != 2 || e[1].Kind != Granted {
		t.Errorf("after the first reader: %s", outcomes(s))
	}
}

// The quota that was found last is used again only for keys of 8 bytes or more.
func TestAfterAReloadKeysCountInTheNewQuota(t *testing.T) {
	s := newShard(limits{queue: 10, keys: 100, waiters: 100})
	withQuota(s, quota.Limits{Holds: 5, Waiters: 5})
	wantAcquire(t, s, start, attempt("q/order/1"), Granted)
	q := withQuota(s, quota.Limits{Holds: 2, Waiters: 5})
	wantAcquire(t, s, start, attempt("q/order/2"), Granted)
	wantAcquire(t, s, start, attempt("q/order/3"), BusyQuota)
	if q.Holds.Used() != 2 {
		t.Errorf("%d holds in the new quota", q.Holds.Used())
	}
}
