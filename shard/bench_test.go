package shard

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"testing"
	"time"

	"ticketing.example/lease"

	"golang.org/x/sys/unix"
)

// bench is a shard with one reusable attempt. Its keys are numbered, and selectKey computes them in place, so that a
// benchmark measures the shard's cache misses and none of its own.
type bench struct {
	*Shard
	now     lease.Instant
	key     [24]byte
	attempt Attempt
	sink    uint64 // takes results, so that the compiler keeps their computation
}

const (
	benchLeaseSeconds = 250
	timePerOperation  = 500 * time.Nanosecond // how far most benchmarks move the clock
)

func newBench() *bench {
	b := &bench{now: start}
	b.Shard = New(Config{MaxWaiters: maxQueue, Budgets: NewBudgets(1<<24, 1<<16), Loops: 1}, start)
	copy(b.key[:], "orders/customer/")
	b.attempt = Attempt{Key: b.key[:], Wait: time.Second, LeaseSeconds: benchLeaseSeconds}
	return b
}

// selectKey gives the attempt key number n, and a cheap hash of it.
func (b *bench) selectKey(n int) {
	binary.LittleEndian.PutUint64(b.key[16:], uint64(n))
	h := uint64(n+1) * 0x9e3779b97f4a7c15
	h = (h ^ h>>29) * 0xbf58476d1ce4e5b9
	b.attempt.Hash = h ^ h>>32
}

// hold acquires that many keys, from number 0 on.
func (b *bench) hold(keys int) {
	for n := range keys {
		b.selectKey(n)
		b.Acquire(b.now, &b.attempt)
	}
}

// reportCPU starts to measure the thread's CPU time, and report adds it to the benchmark's result. Unlike ns/op, it
// does not depend on the machine's other load.
func reportCPU(b *testing.B) (report func()) {
	runtime.LockOSThread()
	used := func() int64 {
		var u unix.Rusage
		if err := unix.Getrusage(unix.RUSAGE_THREAD, &u); err != nil {
			b.Fatal(err)
		}
		return u.Utime.Nano() + u.Stime.Nano()
	}
	before := used()
	return func() {
		b.ReportMetric(float64(used()-before)/float64(b.N), "cpu-ns/op")
		runtime.UnlockOSThread()
	}
}

// keyStride is a prime, so that steps of that size visit every key number in a scattered order.
const keyStride = 617

// BenchmarkPair measures an uncontended acquire and its release, while a number of other keys are held.
func BenchmarkPair(b *testing.B) {
	for _, keys := range []int{1, 1000, 100_000, 1_000_000} {
		b.Run(fmt.Sprint(keys), func(b *testing.B) {
			s := newBench()
			s.hold(keys)
			at, step := 0, min(keyStride, keys-1)
			b.ReportAllocs()
			b.ResetTimer()
			defer reportCPU(b)()
			for b.Loop() {
				s.now = s.now.Add(timePerOperation)
				s.selectKey(keys + at)
				_, token := s.Acquire(s.now, &s.attempt)
				if !s.releaseKey(s.now, s.attempt.Key, s.attempt.Hash, token) {
					b.Fatal("Release returned false, want true")
				}
				at += step
				if at >= keys {
					at -= keys
				}
			}
		})
	}
}

// BenchmarkPipeline imitates a connection that pipelines its requests, and holds about 1000 keys at a time. One
// operation releases a batch of its oldest keys and acquires as many new ones, with or without prefetching their
// table slots.
func BenchmarkPipeline(b *testing.B) {
	const batch, window = 12, 1020
	for _, keys := range []int{1000, 100_000, 1_000_000} {
		for _, fetch := range []bool{false, true} {
			b.Run(fmt.Sprintf("keys=%d/fetch=%v", keys, fetch), func(b *testing.B) {
				s := newBench()
				s.hold(keys)
				var keyNumbers, tokens [window]int // a ring; the current batch starts at index at
				next, at, sum := 0, 0, uint64(0)
				forBatch := func(f func(i int)) {
					for i := at; i < at+batch; i++ {
						s.selectKey(keyNumbers[i])
						f(i)
					}
				}
				prefetch := func(int) {
					if fetch {
						sum ^= s.Fetch(s.attempt.Hash)
					}
				}
				b.ResetTimer()
				defer reportCPU(b)()
				for b.Loop() {
					s.now = s.now.Add(timePerOperation)
					forBatch(prefetch)
					forBatch(func(i int) { s.releaseKey(s.now, s.attempt.Key, s.attempt.Hash, uint64(tokens[i])) })
					for i := at; i < at+batch; i++ {
						keyNumbers[i] = keys + next
						next += keyStride
					}
					forBatch(prefetch)
					forBatch(func(i int) {
						_, token := s.Acquire(s.now, &s.attempt)
						tokens[i] = int(token)
					})
					at = (at + batch) % window
				}
				s.sink ^= sum
			})
		}
	}
}

// BenchmarkHandOver measures a release that hands over to the first of 64 waiters, and an attempt that refills the queue.
func BenchmarkHandOver(b *testing.B) {
	s := newBench()
	s.attempt.Wait = 250 * time.Second
	_, token := s.Acquire(s.now, &s.attempt)
	for slot := range uint32(64) {
		s.attempt.Session.Slot = slot
		s.Acquire(s.now, &s.attempt)
	}
	b.ReportAllocs()
	defer reportCPU(b)()
	for b.Loop() {
		s.now = s.now.Add(timePerOperation)
		if !s.releaseKey(s.now, s.attempt.Key, s.attempt.Hash, token) {
			b.Fatal("Release returned false, want true")
		}
		e := s.Events()[0]
		token, s.attempt.Session = e.Token, e.Session
		s.ClearEvents()
		s.Acquire(s.now, &s.attempt)
	}
}

// BenchmarkParkTimeout measures an attempt that queues for a held key and times out. About 5000 attempts wait at a
// time, for 64 keys.
func BenchmarkParkTimeout(b *testing.B) {
	const keys, sessions = 64, 1000
	const betweenAttempts = time.Second / 5000 // each waits for a second
	s := newBench()
	s.hold(keys)
	at, outcomes := 0, 0
	b.ReportAllocs()
	defer reportCPU(b)()
	for b.Loop() {
		s.now = s.now.Add(betweenAttempts)
		s.selectKey(at % keys)
		s.attempt.Session.Slot = uint32(at % sessions)
		at++
		s.Acquire(s.now, &s.attempt)
		if s.now >= s.Next() {
			s.Advance(s.now)
		}
		outcomes += len(s.Events())
		s.ClearEvents()
	}
	b.ReportMetric(float64(outcomes)/float64(b.N), "outcomes/op")
}

// BenchmarkRefuse measures a try-lock on a held key.
func BenchmarkRefuse(b *testing.B) {
	s := newBench()
	s.hold(1)
	s.attempt.Wait = 0
	b.ReportAllocs()
	defer reportCPU(b)()
	for b.Loop() {
		if outcome, _ := s.Acquire(s.now, &s.attempt); outcome != TimedOut {
			b.Fatalf("the try-lock is %v, want %v", outcome, TimedOut)
		}
	}
}

// BenchmarkSweep measures one batch of the sweep among a million keys: if none has expired, and if all have.
func BenchmarkSweep(b *testing.B) {
	b.Run("keeps", func(b *testing.B) {
		s := newBench()
		s.hold(1_000_000)
		b.ReportAllocs()
		b.ResetTimer()
		defer reportCPU(b)()
		for b.Loop() {
			s.sweep(s.now)
		}
	})
	b.Run("frees", func(b *testing.B) {
		s := newBench()
		expiry := s.now.Add(benchLeaseSeconds * time.Second)
		freed := 0
		b.ReportAllocs()
		for b.Loop() {
			if s.Keys() == 0 {
				b.StopTimer()
				s.hold(1_000_000)
				b.StartTimer()
			}
			before := s.Keys()
			s.sweep(expiry)
			freed += before - s.Keys()
		}
		b.ReportMetric(float64(freed)/float64(b.N), "frees/op")
	})
}
