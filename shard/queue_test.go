package shard

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"ticketing.example/internal/replica"
)

// newShardWithReturningWaiters returns a shard whose key "k" has a holder and n waiters. The waiters arrive in random
// order, and each says that it has waited before, as after a failover: owner i for i milliseconds.
func newShardWithReturningWaiters(n int) *Shard {
	s := newShard(limits{queue: maxQueue, keys: 10, waiters: 1 << 16})
	a := attempt("k")
	s.Acquire(start, a)
	for _, i := range rand.New(rand.NewPCG(1, 0)).Perm(n) {
		a.Owner = uint64(i)
		a.Waited = time.Duration(i) * time.Millisecond
		s.Acquire(start, a)
	}
	return s
}

// A queue is ordered by how long its waiters have waited in all, not by when their latest attempts arrived.
func TestReturningWaitersAreServedOldestFirst(t *testing.T) {
	const waiters = 2000
	s := newShardWithReturningWaiters(waiters)
	for owner := waiters - 1; owner >= 0; owner-- {
		wantRelease(t, s, start, "k", s.budgets.Tokens.Last(), Released)
		wantEvents(t, s, "after a release", event{outcome: Granted, key: "k", owner: uint64(owner)})
	}
}

// BenchmarkRequeue measures how long it takes to sort that many returning waiters into one queue.
func BenchmarkRequeue(b *testing.B) {
	for _, waiters := range []int{1400, 14_000} {
		b.Run(fmt.Sprint(waiters), func(b *testing.B) {
			for b.Loop() {
				newShardWithReturningWaiters(waiters)
			}
		})
	}
}

// BenchmarkCancel queues and cancels a writer, on a key that many readers hold and a quarter as many writers await.
func BenchmarkCancel(b *testing.B) {
	for _, readers := range []int{50, 50_000} {
		b.Run(fmt.Sprint(readers), func(b *testing.B) {
			s := newShard(limits{queue: maxQueue, keys: 1 << 20, waiters: 1 << 16})
			a := readLock("k")
			a.Client = replica.NewClient([16]byte{1}, clientName)
			acquire := func() {
				a.Owner++
				s.Acquire(start, a)
			}
			for range readers {
				acquire()
			}
			a.Limit = oneHolder
			for range readers / 4 {
				acquire()
			}
			for b.Loop() {
				acquire()
				if !s.Cancel(start, a) {
					b.Fatal("Cancel returned false, want true")
				}
				s.ClearEvents()
			}
		})
	}
}
