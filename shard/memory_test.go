package shard

import (
	"encoding/binary"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/cespare/xxhash/v2"

	"ticketing.example/lease"
)

// cacheLine is the size of a CPU's cache line in bytes.
const cacheLine = 64

// Each held key needs an entry, and each queued attempt a waiter. A new field in either costs memory for every lock.
func TestSizesOfAnEntryAndAWaiter(t *testing.T) {
	const waiterBytes = 80 // what its fields need today; raise it only on purpose
	wantEqual(t, "the size of an entry", unsafe.Sizeof(entry{}), cacheLine)
	wantEqual(t, "the size of a waiter", unsafe.Sizeof(waiter{}), waiterBytes)
}

// All CPUs write to the budgets. Each is padded to two cache lines, so that a write to one does not evict its
// neighbour from the other CPUs' caches (false sharing).
func TestSizesOfBudgetsPreventFalseSharing(t *testing.T) {
	wantEqual(t, "the size of Admission", unsafe.Sizeof(Admission{}), 2*cacheLine)
	wantEqual(t, "the size of Lane", unsafe.Sizeof(Lane{}), 2*cacheLine)
	wantEqual(t, "the size of Tokens", unsafe.Sizeof(Tokens{}), 2*cacheLine)
}

// In a steady state, no command allocates.
func TestNoAllocations(t *testing.T) {
	s := newShard(limits{queue: 100, keys: 1000, waiters: 10_000})
	now := start
	a, long := attempt("some/key/of/twenty-four/"), attempt(strings.Repeat("k", 128))
	a.Wait, a.LeaseSeconds = time.Second, 1
	long.Wait, long.LeaseSeconds = time.Second, 1
	acquireTenTimes := func() {
		for range 10 {
			s.Acquire(now, a)
		}
	}
	for name, commands := range map[string]func(){
		"acquire and release": func() {
			_, token := s.Acquire(now, a)
			s.releaseKey(now, a.Key, a.Hash, token)
		},
		"acquire and release a long key": func() {
			_, token := s.Acquire(now, long)
			s.releaseKey(now, long.Key, long.Hash, token)
		},
		"queue and hand over": func() {
			_, token := s.Acquire(now, a)
			acquireTenTimes()
			s.releaseKey(now, a.Key, a.Hash, token)
			for len(s.Events()) > 0 {
				token = s.Events()[0].Token
				s.ClearEvents()
				s.releaseKey(now, a.Key, a.Hash, token)
			}
		},
		"queue and disconnect": func() {
			_, token := s.Acquire(now, a)
			acquireTenTimes()
			s.RemoveWaiters(now, a.Session)
			s.releaseKey(now, a.Key, a.Hash, token)
		},
		"time out, expire and sweep": func() {
			acquireTenTimes()
			for s.Next() != lease.Never {
				now = s.Next()
				s.Advance(now)
				s.ClearEvents()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			wantEqual(t, "the number of allocations per run", testing.AllocsPerRun(200, commands), 0)
		})
	}
}

// liveHeapBytes returns the size of the heap after a garbage collection.
func liveHeapBytes() int64 {
	runtime.GC()
	runtime.GC() // frees what the first has only finalized or dropped from pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// A held lock and a waiter need a bounded number of bytes, which the shard gives back when they are gone.
func TestMemory(t *testing.T) {
	const (
		keys, waiters         = 100_000, 50_000
		awaitedKeys, sessions = 100, 1000
		waitSeconds           = 10
		maxBytesPerLock       = 96
		maxBytesPerWaiter     = 110
		maxBytesLeft          = 300_000
	)
	s := newShard(limits{queue: maxQueue, keys: 1 << 20, waiters: 1 << 20})
	tokens := make([]uint64, keys)
	var key [24]byte
	a := Attempt{Key: key[:], Wait: time.Duration(waitSeconds) * time.Second, LeaseSeconds: 200}
	selectKey := func(n int) {
		binary.BigEndian.PutUint64(key[16:], uint64(n))
		a.Hash = xxhash.Sum64(key[:])
	}
	empty := liveHeapBytes()

	for n := range keys {
		selectKey(n)
		_, tokens[n] = s.Acquire(start, &a)
	}
	withLocks := liveHeapBytes()
	t.Logf("%.1f bytes per held lock", float64(withLocks-empty)/keys)
	wantAtMost(t, "the number of bytes per held lock", (withLocks-empty)/keys, maxBytesPerLock)

	for n := range waiters {
		selectKey(n % awaitedKeys)
		a.Session.Slot = uint32(n % sessions)
		wantAcquire(t, s, start, &a, Parked)
	}
	withWaiters := liveHeapBytes()
	t.Logf("%.1f bytes per waiter", float64(withWaiters-withLocks)/waiters)
	wantAtMost(t, "the number of bytes per waiter", (withWaiters-withLocks)/waiters, maxBytesPerWaiter)

	afterWaits := start.Add(waitSeconds*time.Second + tick)
	s.Advance(afterWaits)
	wantEqual(t, "the number of timeouts", len(s.Events()), waiters)
	s.ClearEvents()
	for n := range keys {
		selectKey(n)
		if !s.releaseKey(afterWaits, a.Key, a.Hash, tokens[n]) {
			t.Fatalf("release of key %d returned false, want true", n)
		}
		if n == keys/2 {
			checkState(t, s)
		}
	}
	checkEmpty(t, s)
	wantAtMost(t, "the number of bytes that the emptied shard retains", liveHeapBytes()-empty, maxBytesLeft)
	runtime.KeepAlive(tokens)
	runtime.KeepAlive(s)
}
