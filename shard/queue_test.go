package shard

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
)

// BenchmarkCancel queues and cancels a writer behind as many readers and a quarter as many waiters.
func BenchmarkCancel(b *testing.B) {
	for _, readers := range []int{50, 50_000} {
		b.Run(fmt.Sprint(readers), func(b *testing.B) {
			s, a := newShard(limits{queue: maxQueue, keys: 1 << 20, waiters: 1 << 16}), attempt("k")
			a.Client, a.Limit = replica.NewClient([16]byte{1}, "n"), codec.LimitShared
			for n := range readers + readers/4 {
				if a.Owner++; n == readers {
					a.Limit = 1
				}
				s.Acquire(start, a)
			}
			for b.Loop() {
				a.Owner++
				if s.Acquire(start, a); !s.Cancel(start, a) {
					b.Fatal("not cancelled")
				}
				s.ClearEvents()
			}
		})
	}
}

// requeue queues n waiters behind a holder, in random order. The greater its owner, the longer one has waited.
func requeue(n int) *Shard {
	s, a := newShard(limits{queue: maxQueue, keys: 10, waiters: 1 << 16}), attempt("k")
	s.Acquire(start, a)
	for _, age := range rand.New(rand.NewPCG(1, 0)).Perm(n) {
		a.Owner, a.Waited = uint64(age), time.Duration(age)*time.Millisecond
		s.Acquire(start, a)
	}
	return s
}

func TestReturningWaitersAreServedOldestFirst(t *testing.T) {
	const n = 2000
	s := requeue(n)
	for owner := n - 1; owner >= 0; owner-- {
		wantRelease(t, s, start, "k", s.budgets.Tokens.Last(), Released)
		if e := s.Events(); len(e) != 1 || e[0].Owner != uint64(owner) {
			t.Fatalf("%+v instead of a grant to owner %d", e, owner)
		}
		s.ClearEvents()
	}
}

func BenchmarkRequeue(b *testing.B) {
	for _, n := range []int{1400, 14_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				requeue(n)
			}
		})
	}
}
